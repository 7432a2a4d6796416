package folder

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable escapes the characters with which text could alter what a terminal shows: control characters other than
// newline and tab, bidirectional overrides, and bytes that are not UTF-8.
func Printable(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		bidi := ('\u202a' <= r && r <= '\u202e') || ('\u2066' <= r && r <= '\u2069')
		control := unicode.IsControl(r) && r != '\n' && r != '\t'
		invalid := r == utf8.RuneError && size == 1
		if control || bidi || invalid {
			out.WriteString(strings.Trim(strconv.Quote(text[:size]), `"`))
		} else {
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}

// PrintableLine is like Printable, and also escapes newlines.
func PrintableLine(text string) string { return strings.ReplaceAll(Printable(text), "\n", `\n`) }
