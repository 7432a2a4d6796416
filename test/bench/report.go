package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// report contains all results.
type report struct {
	Machine machine   `json:"machine"`
	Names   [2]string `json:"names"`
	Members int       `json:"members"`
	Floor   turn      `json:"floor"`
	Loads   []row     `json:"loads"`

	Sections []*section `json:"sections,omitempty"`

	Failures []string `json:"failures,omitempty"` // what could not be run to its end
}

// fail records the error of a load.
func (r *report) fail(name string, err error) {
	text := fmt.Sprintf("%s: %v", name, err)
	r.Failures = append(r.Failures, text)
	progress("%s", text)
}

// failures returns the errors of all loads.
func (r *report) failures() error {
	var all []error
	for _, row := range r.Loads {
		for i, text := range row.Failed {
			if text != "" {
				all = append(all, fmt.Errorf("%s of %s: %s", row.Name, r.Names[i], text))
			}
		}
	}
	for _, text := range r.Failures {
		all = append(all, errors.New(text))
	}
	return errors.Join(all...)
}

// others returns the largest share of the cores that other processes used during any load of Loads.
func (r *report) others() (largest float64) {
	for _, row := range r.Loads {
		largest = max(largest, row.others())
	}
	return largest
}

// withholdBusy removes the loads that were measured on a busy machine, and reports them as failed.
func (r *report) withholdBusy() {
	busy := func(name string, others float64) bool {
		err := checkOthers(others)
		if err != nil {
			r.fail(name, fmt.Errorf("no table: %w; repeat it on an idle machine, or use --busy", err))
		}
		return err != nil
	}
	r.Loads = slices.DeleteFunc(r.Loads, func(l row) bool { return busy(l.Name, l.others()) })
	r.Sections = slices.DeleteFunc(r.Sections, func(s *section) bool { return busy(s.Name, s.Others) })
}

// othersLine states how busy the machine was.
func othersLine(others float64) string {
	line := fmt.Sprintf("\nOther processes used %.0f %% of the cores.", 100*others)
	if checkOthers(others) != nil {
		line += " **These figures are not reliable.**"
	}
	return line + "\n"
}

// goal is a target for a figure.
type goal struct {
	Of      string  `json:"of"`
	AtLeast float64 `json:"at_least,omitempty"`
	AtMost  float64 `json:"at_most,omitempty"`
}

// The figures that a goal can refer to.
const (
	ofRate   = "rate ×"
	ofTail   = "p99 ×"
	ofBoth   = "×" // the ratio of a figure
	ofKvorum = ""  // the first server's figure, whatever the other's
)

// verdict returns the goal and whether it is met, or "" without a goal. show
// formats values.
func (g *goal) verdict(value float64, show func(float64) string) string {
	if g == nil {
		return ""
	}
	sign, bound, met := "≥", g.AtLeast, value >= g.AtLeast
	if g.AtMost > 0 {
		sign, bound, met = "≤", g.AtMost, value > 0 && value <= g.AtMost
	}
	mark := "✗"
	if met {
		mark = "✓"
	}
	return strings.TrimSpace(fmt.Sprintf("%s %s %s %s", g.Of, sign, show(bound), mark))
}

func (r row) verdict() string {
	switch {
	case r.Goal == nil || r.Failed != [2]string{}:
		return ""
	case r.Goal.Of == ofTail:
		return r.Goal.verdict(r.P99Ratio, ratio)
	}
	return r.Goal.verdict(r.RateRatio, ratio)
}

// markdown returns the report as aligned Markdown tables.
func (r *report) markdown() string {
	var b strings.Builder
	a, z := r.Names[0], r.Names[1]
	for line := range strings.Lines(r.Machine.String()) {
		fmt.Fprintf(&b, "    %s", line)
	}
	b.WriteByte('\n')
	if r.Floor.Rate > 0 {
		fmt.Fprintf(&b, "\nFloor, a server that stores nothing: %.0f/s, %.1f µs of CPU for the client and %.1f µs for the server.\n",
			r.Floor.Rate, r.Floor.ClientCPU, r.Floor.ServerCPU)
	}

	for _, s := range r.Sections {
		if s.group() == headlineGroup {
			b.WriteString(s.markdown(a, z))
		}
	}
	if r.Members > 1 && len(r.Loads) > 0 {
		fmt.Fprintf(&b, "\nClusters of %d members on this machine, using the leader; CPU is the sum of all members.\n",
			r.Members)
	}
	if len(r.Loads) > 0 {
		rates := table{{"load", "callers", a, z, "rate ×", a + " p50", z + " p50", a + " p99", z + " p99", "p99 ×", a + " CPU", z + " CPU", "goal"}}
		for _, row := range r.Loads {
			x, y := row.Medians[0], row.Medians[1]
			rates = append(rates, []string{
				row.What, fmt.Sprintf("%d×%d", row.Conns, row.Streams),
				row.show(0, rate(x.Rate)), row.show(1, rate(y.Rate)), ratio(row.RateRatio),
				row.show(0, latency(x.P50)), row.show(1, latency(y.P50)),
				row.show(0, latency(x.P99)), row.show(1, latency(y.P99)), ratio(row.P99Ratio),
				row.show(0, duration(x.ServerCPU)), row.show(1, duration(y.ServerCPU)),
				row.verdict(),
			})
		}
		b.WriteString(othersLine(r.others()))
		fmt.Fprintf(&b, "\nRates are requests per second; CPU is the server's CPU time for one request. All are medians of the rounds.\n"+
			"× is the median ratio of %s to %s within a round: higher is better for rates, lower for p99.\n\n%s", a, z, rates)
	}
	for _, s := range r.Sections {
		if s.group() != headlineGroup {
			b.WriteString(s.markdown(a, z))
		}
	}
	return b.String()
}

// markdown returns the section's table for the servers with the names a and z.
func (s *section) markdown(a, z string) string {
	if s.Grows != "" {
		return fmt.Sprintf("%s\n%s:\n\n%s", othersLine(s.Others), s.What, s.lines())
	}
	if s.Paired {
		return s.pairedMarkdown(a)
	}
	figures := table{{s.What, a, z, a + " / " + z, "goal"}}
	others, withBaseline := s.measured(otherStores...), s.measured(baselineColumn) != nil
	for _, column := range others {
		figures[0] = append(figures[0], s.titles[column], a+" / that")
	}
	if withBaseline {
		figures[0] = append(figures[0], baselineName, a+" / "+baselineName)
	}
	for _, f := range s.Figures {
		row := []string{f.Name, f.show(kvorumColumn), f.show(etcdColumn), ratio(f.quotient(etcdColumn)), f.verdict()}
		for _, column := range others {
			row = append(row, f.show(column), ratio(f.quotient(column)))
		}
		if withBaseline {
			row[1] += f.extremes(kvorumColumn) // a difference between versions must exceed the noise
			row = append(row, f.show(baselineColumn)+f.extremes(baselineColumn), ratio(f.quotient(baselineColumn)))
		}
		figures = append(figures, row)
	}
	return fmt.Sprintf("%s\n%s", othersLine(s.Others), figures)
}

// measured returns those of some columns that have a figure.
func (s *section) measured(some ...int) (found []int) {
	for _, column := range some {
		if slices.ContainsFunc(s.Figures, func(f figure) bool { return f.Rounds[column] != nil }) {
			found = append(found, column)
		}
	}
	return found
}

func (r row) show(i int, text string) string {
	if r.Failed[i] != "" {
		return "failed"
	}
	return text
}

// duration formats microseconds with a suitable unit.
func duration(micros float64) string {
	switch {
	case micros >= 1e6:
		return fmt.Sprintf("%.2f s", micros/1e6)
	case micros >= 1e3:
		return fmt.Sprintf("%.2f ms", micros/1e3)
	case micros >= 100:
		return fmt.Sprintf("%.0f µs", micros)
	}
	return fmt.Sprintf("%.1f µs", micros)
}

// latency formats a duration, which is 0 for loads without latencies.
func latency(micros float64) string {
	if micros == 0 {
		return "–"
	}
	return duration(micros)
}

func rate(perSecond float64) string { return fmt.Sprintf("%.0f", perSecond) }

func size(bytes float64) string { return fmt.Sprintf("%.0f MiB", bytes/(1<<20)) }

func ratio(r float64) string {
	if r == 0 {
		return "–"
	}
	return fmt.Sprintf("%.2f", r)
}

// table is a list of rows, beginning with the header.
type table [][]string

func (t table) String() string {
	width := make([]int, len(t[0]))
	for _, row := range t {
		for i, cell := range row {
			width[i] = max(width[i], utf8.RuneCountInString(cell))
		}
	}
	var b strings.Builder
	for n, row := range t {
		for i, cell := range row {
			space := strings.Repeat(" ", width[i]-utf8.RuneCountInString(cell))
			if i == 0 { // names are left-aligned, figures right-aligned
				fmt.Fprintf(&b, "| %s%s |", cell, space)
			} else {
				fmt.Fprintf(&b, " %s%s |", space, cell)
			}
		}
		b.WriteByte('\n')
		if n == 0 {
			for i := range row {
				if i == 0 {
					fmt.Fprintf(&b, "|%s|", strings.Repeat("-", width[i]+2))
				} else {
					fmt.Fprintf(&b, "%s:|", strings.Repeat("-", width[i]+1))
				}
			}
			b.WriteByte('\n')
		}
	}
	return b.String()
}
