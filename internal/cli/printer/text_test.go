package printer

import (
	"strconv"
	"strings"
	"testing"
)

func TestExcerpt(t *testing.T) {
	for in, want := range map[string]string{
		"plain":                 "plain",
		"tab\there":             `"tab\there"`,
		"\xff\x00":              `"\xff\x00"`,
		strings.Repeat("é", 99): strings.Repeat("é", 59) + "…",
	} {
		if got := Excerpt([]byte(in)); got != want {
			t.Errorf("Excerpt(%q) = %s, want %s", in, got, want)
		}
	}
}

func TestTables_EscapeCells(t *testing.T) {
	for _, cell := range []string{"a\u202eb", "a\u2066b", "a\x1b[2Kb", "a\nb", "a\tb", "a\u2028b", "a\xffb"} {
		rows := [][]string{{cell, Cell(cell)}}
		var out strings.Builder
		p := New(&out)
		p.Columns(nil, rows)
		p.Row("%s %s", rows[0]...)
		Joined(func() ([]string, [][]string) { return nil, rows })(p)
		p.Table([]string{"x", "y"}, rows)
		var err error
		p.Finish(&err)
		if err != nil || strings.Count(out.String(), strconv.Quote(cell)) != 8 {
			t.Errorf("%q: %v\n%s", cell, err, &out)
		}
	}
	if text := "配置\u3000\"a\\b\" 👩\u200d💻"; Escape(text) != text {
		t.Errorf("%s is escaped", text)
	}
}
