package printer

import (
	"strings"
	"testing"
)

func TestCell(t *testing.T) {
	for in, want := range map[string]string{
		"plain":                 "plain",
		"tab\there":             `"tab\there"`,
		"\xff\x00":              `"\xff\x00"`,
		strings.Repeat("é", 99): strings.Repeat("é", 59) + "…",
	} {
		if got := Cell([]byte(in)); got != want {
			t.Errorf("cell(%q) = %s, want %s", in, got, want)
		}
	}
}
