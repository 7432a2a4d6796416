package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func measured(name string, u unit, rounds ...[2]float64) figure {
	f := figure{Name: name, Unit: u}
	for _, round := range rounds {
		f.add(0, round[0])
		f.add(1, round[1])
	}
	return f
}

func TestCells_RatioMatchesTheValuesShown(t *testing.T) {
	unlike := measured("x", microseconds, [2]float64{10, 20})
	unlike.unlike = true
	for want, f := range map[string]figure{
		"**38,500/s** 9,830/s 3.9":    measured("x", perSecond, [2]float64{38544, 9826}),
		"2.00/s **3.00/s** 0.67":      measured("x", perSecond, [2]float64{1, 9}, [2]float64{2, 3}, [2]float64{7, 1}),
		"**994 µs** 4,400 ms 0.00023": measured("x", microseconds, [2]float64{994, 4.4e6}),
		"1.04 ms 1.00 ms 1.0":         measured("x", microseconds, [2]float64{1044.9, 1000.1}),
		"300 MiB **100 MiB** 3.0":     measured("x", byteCount, [2]float64{300 << 20, 100 << 20}),
		"**12,000** 2,200 5.5":        measured("x", number, [2]float64{12000, 2200}),
		"5 **0** ":                    measured("x", failures, [2]float64{0, 0}, [2]float64{5, 0}, [2]float64{0, 0}),
		"0 0 ":                        measured("x", failures, [2]float64{0, 0}),
		"700 B – ":                    measured("x", requestBytes, [2]float64{700, 0}),
		"10.0 µs 20.0 µs ":            unlike,
	} {
		if got := strings.Join(f.cells()[1:], " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSpread_UsesTheUnitOfTheMedian(t *testing.T) {
	f := measured("x", microseconds, [2]float64{900, 700}, [2]float64{2500, 1200}, [2]float64{1100, 800})
	if got := f.spread(0) + f.spread(1); got != " (0.900–2.50) (700–1,200)" {
		t.Error(got)
	}
}

func TestPages_EachLoadReplacesOnlyItsFigures(t *testing.T) {
	page, readme := filepath.Join(t.TempDir(), "page.md"), filepath.Join(t.TempDir(), "README.md")
	const other = "text\n<!-- bench: b -->\n| memory | old |\n<!-- end -->\n"
	const unmarked = "| | kvorum | etcd | ratio |\n|---|---|---|---|\n| memory | 1 | 1 | 1 |\n"
	for file, text := range map[string]string{
		page:   "<!-- bench: a -->\nold\n<!-- end -->\n" + other,
		readme: unmarked,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p, err := openPages(page + "," + readme)
	if err != nil || !slices.Equal(p.loads, []string{"a", "b"}) {
		t.Fatal(p, err)
	}
	p.names = [2]string{"ours", "theirs"}
	memory := measured("memory", byteCount, [2]float64{1 << 20, 2 << 20})
	s := &section{Name: "a", What: "what", Figures: []figure{memory}}
	if err := p.setSection(s, true); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		page: "<!-- bench: a -->\n\n| what | ours | theirs | ratio |\n|---|---:|---:|---:|\n" +
			"| memory | **1.00 MiB** | 2.00 MiB | 0.50 |\n\n**This measurement failed and is incomplete.**\n\n" +
			"<!-- end -->\n" + other,
		readme: unmarked,
	} {
		got, err := os.ReadFile(file)
		if diff := cmp.Diff(want, string(got)); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", file, err, diff)
		}
	}
	if _, err := openPages(readme); err == nil {
		t.Error("a page without blocks was accepted")
	}
}

func TestPages_ApplicationsHaveAColumnForEachStore(t *testing.T) {
	rate := figure{Name: "enqueue", Unit: perSecond}
	rate.add(kvorumColumn, 1234)
	rate.add(syncedJetStreamColumn, 10)
	rate.add(syncedJetStreamColumn, 30)
	s := &section{Name: "a", Figures: []figure{rate, {Name: "CPU", Unit: microseconds}}}
	s.titles[syncedJetStreamColumn] = "broker"
	p := pageSet{names: [2]string{"ours", "theirs"}, caption: "caption", command: "bench"}
	want := "| operations per second | ours | broker |\n|---|---:|---:|\n| enqueue | 1,230 | 20.0 (10.0–30.0) |\n" +
		"\ncaption\n`bench -only=a`\n"
	if diff := cmp.Diff(want, p.ratesTable(s)); diff != "" {
		t.Error(diff)
	}
}

func TestPages_TheManualNamesExistingLoads(t *testing.T) {
	p, err := openPages("../../docs/reference/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if _, long, err := choose(options{only: strings.Join(p.loads, ","), members: 3, clients: 100}); err != nil ||
		len(long) != len(p.loads) {
		t.Errorf("%d sections for %v: %v", len(long), p.loads, err)
	}
}
