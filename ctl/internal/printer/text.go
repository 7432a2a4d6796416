package printer

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

func ShowTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format(time.DateTime)
}

// Shorten returns the first line of a text, at most n characters of it.
func Shorten(text string, n int) string {
	text = strings.TrimSuffix(text, "\n")
	line, _, _ := strings.Cut(text, "\n")
	if r := []rune(line); len(r) > n {
		line = string(r[:n])
	}
	if line != text {
		line += "…"
	}
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, line)
}

// Joined returns the simple format of a table: its cells, separated by commas.
func Joined(table func() ([]string, [][]string)) func(*Printer) {
	return func(p *Printer) {
		_, rows := table()
		for _, row := range rows {
			p.Linef("%s", strings.Join(row, ", "))
		}
	}
}

// Cell formats a key or value for a table: quoted if it is not printable, and
// truncated.
func Cell(b []byte) string {
	const most = 60
	s := string(b)
	quoted := strconv.Quote(s)
	if !utf8.ValidString(s) || quoted != `"`+s+`"` {
		s = quoted
	}
	if runes := []rune(s); len(runes) > most {
		return string(runes[:most-1]) + "…"
	}
	return s
}
