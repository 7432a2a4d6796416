package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// fakeCPU reads the CPU times for process 10 from a procfs with the given total and processes. Each process is
// {ID, parent, group, flags, own ticks, ticks of exited children}.
func fakeCPU(t *testing.T, total int, processes ...[6]int) cpuTimes {
	t.Helper()
	proc := t.TempDir()
	files := map[string]string{"stat": fmt.Sprintf("cpu  %d 0 0 99999 99999 0 0 0 0 0\n", total)}
	for _, p := range processes {
		files[fmt.Sprint(p[0], "/stat")] = fmt.Sprintf("%d (a) b) S %d %d 0 0 0 %d 0 0 0 0 %d 0 %d 0 20\n", p[0], p[1], p[2], p[3], p[4], p[5])
	}
	for name, text := range files {
		file := filepath.Join(proc, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	times, err := readCPU(proc, 10)
	if err != nil {
		t.Fatal(err)
	}
	return times
}

func TestOthers_ExcludeTheBenchmarkAndTheKernel(t *testing.T) {
	const kernel = 0x00208040
	before := fakeCPU(t, 1000,
		[6]int{3, 2, 0, kernel, 100, 0},
		[6]int{4, 2, 0, kernel, 500, 0}, // exits
		[6]int{10, 9, 9, 0, 100, 0},
		[6]int{11, 10, 11, 0, 100, 0}, // a server
		[6]int{12, 1, 11, 0, 10, 0},   // its strace
		[6]int{13, 10, 13, 0, 50, 0},  // a server that exits after 20 more
		[6]int{20, 9, 9, 0, 0, 0},     // a compiler from the same shell
	)
	after := fakeCPU(t, 1000+5+30+200+40+20+77,
		[6]int{3, 2, 0, kernel, 105, 0},
		[6]int{10, 9, 9, 0, 130, 70},
		[6]int{11, 10, 11, 0, 300, 0},
		[6]int{12, 1, 11, 0, 50, 0},
		[6]int{20, 9, 9, 0, 77, 0},
	)
	if got := after.othersSince(before); got != 770*time.Millisecond {
		t.Errorf("others used %v, want 770ms", got)
	}
}

func TestOthers_OverATenthWritesNoTable(t *testing.T) {
	const old = "<!-- bench: machine -->\nold\n<!-- end -->\n<!-- bench: a -->\nold\n<!-- end -->\n"
	for used, wantTable := range map[time.Duration]bool{2 * time.Second: true, 2100 * time.Millisecond: false} {
		others := (&othersMeter{used: used, available: 20 * time.Second}).share()
		s := &section{Name: "a", Others: others, Figures: []figure{measured("puts", perSecond, [2]float64{777, 1})}}

		page := filepath.Join(t.TempDir(), "page.md")
		if err := os.WriteFile(page, []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := openPages(page)
		if err != nil {
			t.Fatal(err)
		}
		p.setMachine(machine{}, options{})
		err = p.setSection(s, false)
		text, _ := os.ReadFile(page)
		if (err == nil) != wantTable || strings.Contains(string(text), "777") != wantTable || (string(text) == old) == wantTable {
			t.Errorf("others at %v: %v, page:\n%s", others, err, text)
		}

		// Only the second server of this load was disturbed.
		r := report{Sections: []*section{s}, Loads: []row{{
			Medians: [2]turn{{Rate: 888}}, Rounds: [2][]turn{{{}}, {{Others: others}}},
		}}}
		if marked := strings.Count(r.markdown(), "not reliable"); (marked == 2) == wantTable {
			t.Errorf("others at %v, with --busy:\n%s", others, r.markdown())
		}
		r.withholdBusy()
		printed := r.markdown()
		if strings.Contains(printed, "777") != wantTable || strings.Contains(printed, "888") != wantTable || (r.failures() == nil) != wantTable {
			t.Errorf("others at %v: %v, printed:\n%s", others, r.failures(), printed)
		}
	}
}
