// Package textfile converts the text that users supply to UTF-8.
//
// Windows editors and PowerShell begin a file with a byte order mark, and often save it as UTF-16. If the input begins with such a
// mark, the mark selects the encoding and is removed. Nothing else is guessed, and nothing is validated: invalid UTF-8 is passed on
// unchanged, and invalid input in another encoding becomes U+FFFD.
package textfile

import (
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ByteOrderMark is the mark in UTF-8.
const ByteOrderMark = "\ufeff"

// Decode returns data as UTF-8. Data without a byte order mark is returned unchanged.
func Decode(data []byte) []byte { return DecodeFrom(encoding.Nop, data) }

// DecodeFrom returns data as UTF-8. Data without a byte order mark is read in the given encoding.
func DecodeFrom(unmarked encoding.Encoding, data []byte) []byte {
	text, _, _ := transform.Bytes(decoder(unmarked), data) // decoders replace invalid input instead of failing
	return text
}

// NewReader returns a reader of the text of r as UTF-8. It reads ahead, and returns nothing before three bytes or the end
// of r have arrived.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder(encoding.Nop)) }

func decoder(unmarked encoding.Encoding) transform.Transformer {
	return unicode.BOMOverride(unmarked.NewDecoder())
}
