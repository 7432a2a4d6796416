package audit

import (
	"strconv"
	"unicode"
	"unicode/utf8"
)

const digits = "0123456789abcdef"

// textMax is how many bytes of a text are shown. A key may have megabytes: a few of them
// would fill a file, and so delete older records.
const textMax = 1024

// AppendText appends text or bytes from a client as a JSON string. Whatever is not printable
// is shown as \xNN for each byte, and a backslash as \\, so that different bytes always look
// different. JSON doubles these backslashes. A long text ends with \+N, where N is the number
// of bytes that are not shown.
func AppendText[T string | []byte](b []byte, text T) []byte {
	missing := len(text) - textMax
	if missing > 0 {
		text = text[:textMax]
	}
	b = append(b, '"')
	plain := 0 // where the part begins that needs no escapes
	for i := 0; i < len(text); {
		c, size := text[i], 1
		if c >= ' ' && c < 0x7f && c != '"' && c != '\\' {
			i++
			continue
		}
		if c >= utf8.RuneSelf {
			var r rune
			r, size = utf8.DecodeRuneInString(string(text[i:min(i+utf8.UTFMax, len(text))]))
			if (r != utf8.RuneError || size > 1) && unicode.IsPrint(r) {
				i += size
				continue
			}
		}
		b = append(b, text[plain:i]...)
		switch c {
		case '"':
			b = append(b, `\"`...)
		case '\\':
			b = append(b, `\\\\`...)
		default:
			for j := range size {
				b = append(b, '\\', '\\', 'x', digits[text[i+j]>>4], digits[text[i+j]&15])
			}
		}
		i += size
		plain = i
	}
	b = append(b, text[plain:]...)
	if missing > 0 {
		b = strconv.AppendInt(append(b, `\\+`...), int64(missing), 10)
	}
	return append(b, '"')
}
