package folder

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/htmlindex"
)

// toUTF8 converts a document to UTF-8 without a byte order mark, and reports whether it was UTF-16. Invalid input is
// rejected, never replaced.
func toUTF8(text []byte, name string) (_ []byte, wide bool, err error) {
	switch {
	case bytes.HasPrefix(text, []byte("\xff\xfe")), len(text) > 1 && text[0] != 0 && text[1] == 0 && name == "":
		name = "utf-16le"
	case bytes.HasPrefix(text, []byte("\xfe\xff")), len(text) > 1 && text[0] == 0 && text[1] != 0 && name == "":
		name = "utf-16be"
	case bytes.HasPrefix(text, []byte("\ufeff")), name == "":
		name = "utf-8"
	}
	encoding, err := htmlindex.Get(name)
	if err != nil {
		return nil, false, fmt.Errorf("unknown encoding %q: use a name such as gbk, big5, shift_jis or latin1", name)
	}
	name, _ = htmlindex.Name(encoding) // cannot fail for a result of Get

	invalid := -1
	if name != "utf-8" {
		if text, err = encoding.NewDecoder().Bytes(text); err != nil {
			return nil, false, fmt.Errorf("the document is not valid %s: %w", name, err)
		}
		invalid = bytes.IndexRune(text, utf8.RuneError) // the decoder's substitute for invalid bytes
	} else if !utf8.Valid(text) {
		for invalid = 0; ; {
			r, size := utf8.DecodeRune(text[invalid:])
			if r == utf8.RuneError && size == 1 {
				break
			}
			invalid += size
		}
	}
	if invalid < 0 {
		invalid = bytes.IndexByte(text, 0)
	}
	if invalid >= 0 {
		lines := lineCounter{text: text}
		return nil, false, fmt.Errorf("line %d is not %s text: save the file as UTF-8, or name its encoding, as in "+
			"--encoding gbk or --encoding latin1", lines.at(invalid), strings.ToUpper(name))
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), strings.HasPrefix(name, "utf-16"), nil
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// splitLines splits text at LF, CRLF and CR.
func splitLines(text string) []string { return strings.Split(lineEnds.Replace(text), "\n") }
