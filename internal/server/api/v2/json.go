package v2

import (
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const hex = "0123456789abcdef"

// appendText appends a JSON string as encoding/json does: it escapes characters that
// could end a script element, and replaces invalid UTF-8.
func appendText(b []byte, s string) []byte {
	b = append(b, '"')
	plain := 0 // s[:plain] is written
	for i := 0; i < len(s); {
		c := s[i]
		if c >= ' ' && c < utf8.RuneSelf && c != '"' && c != '\\' && c != '<' && c != '>' && c != '&' {
			i++
			continue
		}
		size := 1
		var escape string
		switch c {
		case '"':
			escape = `\"`
		case '\\':
			escape = `\\`
		case '\n':
			escape = `\n`
		case '\r':
			escape = `\r`
		case '\t':
			escape = `\t`
		default:
			if c < utf8.RuneSelf {
				b = append(b, s[plain:i]...)
				b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&0xf])
				i++
				plain = i
				continue
			}
			var r rune
			r, size = utf8.DecodeRuneInString(s[i:])
			switch {
			case r == utf8.RuneError && size == 1:
				escape = `\ufffd`
			case r == '\u2028':
				escape = `\u2028`
			case r == '\u2029':
				escape = `\u2029`
			default:
				i += size
				continue
			}
		}
		b = append(b, s[plain:i]...)
		b = append(b, escape...)
		i += size
		plain = i
	}
	b = append(b, s[plain:]...)
	return append(b, '"')
}

// encoder encodes nodes as of one moment.
type encoder struct {
	now time.Time

	// event: the change is sent to a watcher, maybe long after it happened. Then a
	// node's TTL is shown only while it is positive.
	event bool
}

// appendNode appends a node. One that is gone was removed, and is shown without value.
func (e encoder) appendNode(b []byte, n *state.Node, gone bool) []byte {
	b = append(b, '{')
	if n.Path != "/" {
		b = append(b, `"key":`...)
		b = appendText(b, n.Path)
		b = append(b, ',')
	}
	if n.Dir {
		b = append(b, `"dir":true,`...)
	} else if !gone {
		b = append(b, `"value":`...)
		b = appendText(b, n.Value)
		b = append(b, ',')
	}
	if n.Deadline != 0 {
		end := time.Unix(0, n.Deadline).UTC()
		b = append(b, `"expiration":"`...)
		b = end.AppendFormat(b, time.RFC3339Nano)
		b = append(b, '"', ',')
		if left := secondsLeft(end.Sub(e.now)); left > 0 || (left < 0 && !e.event) {
			b = append(b, `"ttl":`...)
			b = strconv.AppendInt(b, left, 10)
			b = append(b, ',')
		}
	}
	if len(n.Nodes) > 0 {
		b = append(b, `"nodes":[`...)
		for i := range n.Nodes {
			b = e.appendNode(b, &n.Nodes[i], false)
			b = append(b, ',')
		}
		b = endWith(b, ']')
		b = append(b, ',')
	}
	b = appendIndex(b, `"modifiedIndex":`, n.Modified)
	b = appendIndex(b, `"createdIndex":`, n.Created)
	return endWith(b, '}')
}

func appendIndex(b []byte, name string, r state.Revision) []byte {
	if r == 0 {
		return b
	}
	b = append(b, name...)
	b = strconv.AppendInt(b, int64(r), 10)
	return append(b, ',')
}

// endWith replaces a trailing comma by end.
func endWith(b []byte, end byte) []byte {
	b[len(b)-1] = end
	return b
}

// secondsLeft rounds up to whole seconds.
func secondsLeft(d time.Duration) int64 {
	s := int64(d / time.Second)
	if d%time.Second > 0 {
		s++
	}
	return s
}

// appendChange appends a change as a line.
func (e encoder) appendChange(b []byte, c *state.TreeChange) []byte {
	b = append(b, `{"action":`...)
	b = appendText(b, c.Action)
	b = append(b, `,"node":`...)
	b = e.appendNode(b, c.Node, removes(c.Action))
	if c.Prev != nil {
		b = append(b, `,"prevNode":`...)
		b = e.appendNode(b, c.Prev, false)
	}
	return append(b, '}', '\n')
}
