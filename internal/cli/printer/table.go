package printer

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// A Table returns its header and rows. All layouts escape the cells.
type Table func() (header []string, rows [][]string)

// Tabular returns the output of a command whose simple format is its table in aligned columns.
func Tabular(json any, header []string, rows [][]string) Output {
	return Output{
		JSON:   json,
		Simple: func(p *Printer) { p.Columns(header, rows) },
		Table:  func() ([]string, [][]string) { return header, rows },
	}
}

// Joined returns the simple format of a table: its cells, separated by commas.
func Joined(table Table) func(*Printer) {
	return func(p *Printer) {
		_, rows := table()
		for _, row := range escapeRows(rows) {
			p.Linef("%s", strings.Join(row, ", "))
		}
	}
}

// Columns writes a table in aligned columns. The header may be nil.
func (p *Printer) Columns(header []string, rows [][]string) {
	columns := tabwriter.NewWriter(p, 0, 0, 2, ' ', 0)
	if header != nil {
		fmt.Fprintln(columns, strings.ToUpper(strings.Join(header, "\t")))
	}
	for _, row := range escapeRows(rows) {
		fmt.Fprintln(columns, strings.Join(row, "\t"))
	}
	_ = columns.Flush() // the printer keeps the error
}

// Row writes a row of a table with fixed widths. The format has a verb for each cell.
func (p *Printer) Row(format string, cells ...string) {
	values := make([]any, len(cells))
	for i, cell := range cells {
		values[i] = Escape(cell)
	}
	p.Linef(format, values...)
}

func escapeRows(rows [][]string) [][]string {
	escaped := make([][]string, len(rows))
	for i, row := range rows {
		escaped[i] = mapCells(row, Escape)
	}
	return escaped
}

func mapCells(row []string, change func(string) string) []string {
	changed := make([]string, len(row))
	for i, cell := range row {
		changed[i] = change(cell)
	}
	return changed
}
