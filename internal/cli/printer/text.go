package printer

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// Plural returns a number with the noun that fits it.
func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// ShowTime returns a time in the local zone, or "-" if it is zero.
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

// Age returns the time since t for a table, or "-" if t is zero.
func Age(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return max(0, time.Since(t)).Round(time.Second).String()
}

// Escape quotes a text that could alter what a terminal shows around it: one with control characters, bidirectional
// controls such as U+202E, line separators, or bytes that are not UTF-8. It returns any other text unchanged, which
// includes its own results.
func Escape(text string) string {
	unsafe := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) }
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unsafe) {
		return strconv.Quote(text)
	}
	return text
}

// Cell returns a text for a table whose columns are separated only by spaces: escaped, and "-" if it is empty.
func Cell(text string) string { return cmp.Or(Escape(text), "-") }

// Excerpt returns the beginning of a key or value. It is a Go string literal if any character needs an escape there.
func Excerpt(b []byte) string {
	const most = 60
	s := string(b)
	if quoted := strconv.Quote(s); quoted != `"`+s+`"` {
		s = quoted
	}
	if runes := []rune(s); len(runes) > most {
		return string(runes[:most-1]) + "…"
	}
	return s
}
