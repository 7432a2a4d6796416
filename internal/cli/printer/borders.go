package printer

import (
	"slices"
	"strings"

	"github.com/olekukonko/tablewriter/pkg/twwidth"
)

// Table writes a table with borders, as etcdctl does: the header is centered, and the cells are aligned to the right.
// It takes only the widths of characters from tablewriter, whose renderers would add 60,000 lines to the build.
func (p *Printer) Table(header []string, rows [][]string) {
	all := slices.Insert(escapeRows(rows), 0, mapCells(header, strings.ToUpper))
	widths := make([]int, len(slices.MaxFunc(all, func(a, b []string) int { return len(a) - len(b) })))
	for _, row := range all {
		for i, cell := range row {
			row[i] = strings.TrimSpace(cell)
			widths[i] = max(widths[i], twwidth.Width(row[i]))
		}
	}
	rule := func(left, middle, right string) {
		dashes := make([]string, len(widths))
		for i, width := range widths {
			dashes[i] = strings.Repeat("─", width+2)
		}
		p.Linef("%s%s%s", left, strings.Join(dashes, middle), right)
	}

	rule("┌", "┬", "┐")
	for n, row := range all {
		if n == 1 {
			rule("├", "┼", "┤")
		}
		row = append(row, make([]string, len(widths)-len(row))...)
		for i, cell := range row {
			before, after := widths[i]-twwidth.Width(cell), 0
			if n == 0 {
				before, after = before/2, before-before/2
			}
			row[i] = strings.Repeat(" ", before) + cell + strings.Repeat(" ", after)
		}
		p.Linef("│ %s │", strings.Join(row, " │ "))
	}
	rule("└", "┴", "┘")
}
