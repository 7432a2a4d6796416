package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// block is a part of a Markdown page that the benchmark writes. Its name is that of a load, or machineBlock.
var block = regexp.MustCompile(`(?s)(<!-- bench: (\S+) -->\n).*?(<!-- end -->)`)

const machineBlock = "machine"

// pageSet is the files of --page. They are rewritten after each load, so a later failure loses nothing.
type pageSet struct {
	files   []string
	loads   []string  // the names of their blocks
	names   [2]string // of the servers, with their versions
	machine string    // the text of machineBlock

	// Each table of applications states its own run, and leaves machineBlock alone.
	caption, command string
}

// openPages finds the blocks in a list of files that are separated by commas.
func openPages(list string) (*pageSet, error) {
	p := &pageSet{}
	if list == "" {
		return p, nil
	}
	p.files = strings.Split(list, ",")
	for _, file := range p.files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, match := range block.FindAllStringSubmatch(string(text), -1) {
			if name := match[2]; name != machineBlock && !slices.Contains(p.loads, name) {
				p.loads = append(p.loads, name)
			}
		}
	}
	if len(p.loads) == 0 {
		return nil, fmt.Errorf("%s: no table is between <!-- bench: LOAD --> and <!-- end -->", list)
	}
	return p, nil
}

// setMachine records where and how the figures are measured. The pages state it once they have a new table.
func (p *pageSet) setMachine(m machine, o options) {
	for i, version := range []string{m.Kvorum, m.Etcd} {
		words := strings.Fields(version) // such as "etcd Version: 3.7.3"
		if len(words) > 0 {
			p.names[i] = words[0] + " " + strings.TrimPrefix(words[len(words)-1], "v")
		}
	}
	command := "go run ./test/bench"
	flag.Visit(func(f *flag.Flag) {
		// Local paths mean nothing to a reader, and --only repeats a part of a run.
		if !slices.Contains([]string{"kvorum", "etcd", "etcdutl", "benchmark", "dir", "only", "json", "baseline", "busy", "programs"}, f.Name) {
			command += fmt.Sprintf(" -%s=%s", f.Name, f.Value)
		}
	})
	p.machine = fmt.Sprintf(
		"All members and the client share one machine: %s, %d cores, %.0f GiB.\n"+
			"A sync on %s takes %.0f µs. Except for Kubernetes, the store holds %s random values of %d bytes,\n"+
			"and request figures are medians of %d rounds of %g s in which the servers alternate.\n\n```\n%s\n```\n",
		m.CPU, m.Cores, m.MemoryGiB, m.FileSystem, m.SyncMicros, grouped(int(o.keys)), o.value,
		o.rounds, o.seconds, command)
	p.caption = fmt.Sprintf("%d rounds of %g s on %s, with %s and syncs of %.0f µs:",
		o.rounds, o.seconds, m.CPU, strings.Replace(m.Go, "go", "Go ", 1), m.SyncMicros)
	p.command = command
}

// setSection writes the table of a load. If it has failed, the figures of an earlier run are removed nevertheless.
// A load that was measured on a busy machine changes nothing.
func (p *pageSet) setSection(s *section, failed bool) error {
	if err := checkOthers(s.Others); err != nil && len(p.files) > 0 {
		return fmt.Errorf("the pages are unchanged: %w", err)
	}
	var failure string
	if failed {
		failure = "\n**This measurement failed and is incomplete.**\n"
	}
	if s.in == applicationGroup {
		return p.update(s.Name, p.ratesTable(s)+failure)
	}
	text := fmt.Sprintf("| %s | %s | %s | ratio |\n|---|---:|---:|---:|\n", s.What, p.names[0], p.names[1])
	for _, f := range s.Figures {
		cells := f.cells()
		for i := range p.names {
			cells[1+i] += f.spread(i)
		}
		text += "| " + strings.Join(cells, " | ") + " |\n"
	}
	return errors.Join(p.update(machineBlock, p.machine), p.update(s.Name, text+failure))
}

// ratesTable returns the rates of a load of applications, with a column for each store, and the caption.
func (p *pageSet) ratesTable(s *section) string {
	titles := s.titles
	copy(titles[:], p.names[:])
	stores := s.measured(append([]int{kvorumColumn, etcdColumn}, otherStores...)...)
	text := "| operations per second |"
	for _, column := range stores {
		text += " " + titles[column] + " |"
	}
	text += "\n|---|" + strings.Repeat("---:|", len(stores)) + "\n"
	for _, f := range s.Figures {
		if f.Unit != perSecond {
			continue
		}
		text += "| " + f.Name + " |"
		for _, column := range stores {
			cell := "–"
			if f.Values[column] > 0 {
				cell = decimal(f.Values[column], 3) + f.spread(column)
			}
			text += " " + cell + " |"
		}
		text += "\n"
	}
	return fmt.Sprintf("%s\n%s\n`%s -only=%s`\n", text, p.caption, p.command, s.Name)
}

// update replaces a block's text.
func (p *pageSet) update(name, text string) error {
	for _, file := range p.files {
		old, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		updated := block.ReplaceAllStringFunc(string(old), func(found string) string {
			if match := block.FindStringSubmatch(found); match[2] == name {
				return match[1] + "\n" + text + "\n" + match[3]
			}
			return found
		})
		if err := os.WriteFile(file, []byte(updated), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// tie is the factor within which two figures are considered equal.
const tie = 1.1

// cells returns a row of a page, with the better value in bold. The ratio is that of the rounded values, so a reader
// can recompute it.
func (f figure) cells() []string {
	var values [2]float64
	row := []string{f.Name, "–", "–", ""}
	for i, value := range f.Values[:len(values)] {
		if value != 0 || f.Unit == failures && f.Rounds[i] != nil {
			values[i], row[1+i] = f.Unit.rounded(value)
		}
	}
	if f.unlike || slices.Contains(row, "–") {
		return row
	}
	ours, theirs := values[0], values[1]
	if ours > 0 && theirs > 0 {
		row[3] = decimal(ours/theirs, 2)
	}
	if max(ours, theirs) > tie*min(ours, theirs) {
		better := &row[2]
		if higherIsBetter := f.Unit == perSecond || f.Unit == number; (ours > theirs) == higherIsBetter {
			better = &row[1]
		}
		*better = "**" + *better + "**"
	}
	return row
}

// spread returns the range of a server's rounds, in the unit of their median, or "" if there is none.
func (f figure) spread(i int) string {
	rounds := f.Rounds[i]
	if len(rounds) < 2 || f.Unit == failures || slices.Min(rounds) <= 0 {
		return ""
	}
	scale, _ := f.Unit.scale(f.Values[i])
	return " (" + decimal(slices.Min(rounds)/scale, 3) + "–" + decimal(slices.Max(rounds)/scale, 3) + ")"
}

// rounded returns a value to three significant digits, and its text.
func (u unit) rounded(value float64) (float64, string) {
	if u == failures || u == number {
		return value, grouped(int(value))
	}
	scale, suffix := u.scale(value)
	return significant(value/scale, 3) * scale, decimal(value/scale, 3) + suffix
}

// scale returns the size and the symbol of the unit in which a value is shown.
func (u unit) scale(value float64) (float64, string) {
	switch {
	case u == perSecond:
		return 1, "/s"
	case u == requestBytes:
		return 1, " B"
	case u == byteCount:
		return 1 << 20, " MiB"
	case u == microseconds && value >= 1000:
		return 1000, " ms"
	case u == microseconds:
		return 1, " µs"
	}
	return 1, ""
}

// significant rounds a positive number to significant digits.
func significant(x float64, digits int) float64 {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'e', digits-1, 64), 64) // it always parses
	return rounded
}

// decimal formats a positive number with significant digits, and commas between thousands.
func decimal(x float64, digits int) string {
	x = significant(x, digits)
	if places := digits - 1 - int(math.Floor(math.Log10(x))); places > 0 {
		return strconv.FormatFloat(x, 'f', places, 64)
	}
	return grouped(int(x))
}
