package shell

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Word quotes a key, or another text of a user, so that printing it cannot alter what a terminal shows. Ordinary keys
// get double quotes, which scripts that parse the output expect.
func Word(key string) string {
	unsafe := func(r rune) bool { return r != '\t' && unicode.In(r, unicode.Cc, unicode.Bidi_Control) }
	if !utf8.ValidString(key) || strings.ContainsFunc(key, unsafe) {
		var out strings.Builder
		for _, c := range []byte(key) {
			if c < ' ' || c > '~' || c == '\'' || c == '\\' {
				fmt.Fprintf(&out, `\%03o`, c)
			} else {
				out.WriteByte(c)
			}
		}
		return "$'" + out.String() + "'"
	}
	if strings.ContainsAny(key, "\"$`\\!") {
		return Quote(key)
	}
	return `"` + key + `"`
}
