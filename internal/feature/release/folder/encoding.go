package folder

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/htmlindex"

	"github.com/kvorum/kvorum/internal/system/textfile"
)

// toUTF8 converts a document to UTF-8 without a byte order mark. name is the encoding of a document that has no mark; "": UTF-8.
// Invalid input is rejected, never replaced.
func toUTF8(data []byte, name string) ([]byte, error) {
	unmarked, err := htmlindex.Get(cmp.Or(name, "utf-8"))
	if err != nil {
		return nil, fmt.Errorf("unknown encoding %q: use a name such as gbk, big5, shift_jis or latin1", name)
	}
	text := textfile.DecodeFrom(unmarked, data)

	// A decoder substitutes U+FFFD for invalid bytes, so only a document that needed no conversion may contain that character.
	verbatim := bytes.HasSuffix(data, text) && utf8.Valid(text)
	invalid := bytes.IndexFunc(text, func(r rune) bool { return r == 0 || r == utf8.RuneError && !verbatim })
	if invalid >= 0 {
		name, _ = htmlindex.Name(unmarked) // cannot fail for a result of Get
		lines := lineCounter{text: text}
		return nil, fmt.Errorf("line %d is not %s text: save the file as UTF-8, or name its encoding, as in "+
			"--encoding gbk or --encoding latin1", lines.at(invalid), strings.ToUpper(name))
	}
	return text, nil
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// splitLines splits text at LF, CRLF and CR.
func splitLines(text string) []string { return strings.Split(lineEnds.Replace(text), "\n") }
