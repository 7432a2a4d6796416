package queueplan

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// AttemptsFallback is the number of attempts of a stored job whose record names none. It is part of the state format.
const AttemptsFallback = 5

// recordBytesMax lies above every record that kvorum writes. A larger one counts as damaged.
const recordBytesMax = 8 << 10

// Record is the value of a key below jobs/ or dead/, which is a JSON object of strings and integers.
//
// It has its own encoder and parser, because encoding/json escapes characters and recovers from errors differently in different
// versions of Go.
type Record struct {
	Size, Attempts, AttemptsMax int64

	// These are the contents of JSON strings, with their escapes.
	enqueued, worker, taken, failure string

	// automatic is the AutomaticID. Only the first version of a record has it, so ParseRecord ignores it.
	automatic string
}

// ParseRecord decodes a value. A damaged one does not block the queue: the fields from the damage on get their defaults.
func ParseRecord(value []byte) Record {
	r := Record{AttemptsMax: AttemptsFallback, enqueued: "0001-01-01T00:00:00Z"}
	if len(value) > recordBytesMax {
		return r
	}
	s := scanner(value)
	for separator := "{"; s.skip(separator); separator = "," {
		name, ok := s.text()
		if !ok || !s.skip(":") {
			break
		}
		if text, ok := s.text(); ok {
			r.setText(name, text)
		} else if n, ok := s.integer(); ok {
			r.setInteger(name, n)
		} else {
			break
		}
	}
	return r
}

func (r *Record) setText(name, text string) {
	switch name {
	case "enqueued":
		r.enqueued = text
	case "worker":
		r.worker = text
	case "taken":
		r.taken = text
	case "error":
		r.failure = text
	}
}

func (r *Record) setInteger(name string, n int64) {
	switch name {
	case "size":
		r.Size = n
	case "attempts":
		r.Attempts = n
	case "max_attempts":
		r.AttemptsMax = n
	}
}

// WithError returns the record with the reason why its last attempt has failed.
func (r Record) WithError(text string) Record {
	r.failure = escape(text)
	return r
}

// Encode returns the value to store.
func (r Record) Encode() []byte {
	b := append(make([]byte, 0, 160+len(r.worker)+len(r.failure)), `{"enqueued":"`...)
	b = append(b, r.enqueued...)
	b = strconv.AppendInt(append(b, `","size":`...), r.Size, 10)
	b = strconv.AppendInt(append(b, `,"attempts":`...), r.Attempts, 10)
	b = strconv.AppendInt(append(b, `,"max_attempts":`...), r.AttemptsMax, 10)
	for _, field := range [...]struct{ head, text string }{
		{`,"worker":"`, r.worker}, {`,"taken":"`, r.taken}, {`,"error":"`, r.failure}, {automaticHead, r.automatic},
	} {
		if field.text != "" {
			b = append(append(append(b, field.head...), field.text...), '"')
		}
	}
	return append(b, '}')
}

// automaticHead begins the last field of a record. Its quotes cannot occur within a string.
const automaticHead = `,"automatic_id":"`

// AutomaticID returns the text that identifies a job with queuepb.Job.Automatic in its record.
func AutomaticID(job *queuepb.Job) string { return escape(string(job.Key)) }

// AutomaticIDIn returns the AutomaticID in a stored record, or "".
func AutomaticIDIn(value []byte) string {
	_, rest, _ := bytes.Cut(value, []byte(automaticHead))
	return string(bytes.TrimSuffix(rest, []byte(`"}`)))
}

// FormatTime returns a time in milliseconds since 1970 as the keys of a queue store it.
func FormatTime(milliseconds int64) string {
	return time.UnixMilli(milliseconds).UTC().Format(time.RFC3339Nano)
}

// escape returns the content of the JSON string for a text.
func escape(text string) string {
	var escaped strings.Builder
	escaped.Grow(len(text))
	for _, c := range []byte(text) {
		switch {
		case c == '"', c == '\\':
			escaped.Write([]byte{'\\', c})
		case c < ' ':
			fmt.Fprintf(&escaped, `\u%04x`, c)
		default:
			escaped.WriteByte(c)
		}
	}
	return escaped.String()
}

// A scanner is the unread part of a record. Its methods skip white space, and report whether their token follows.
type scanner string

func (s *scanner) skip(token string) bool {
	rest, found := strings.CutPrefix(strings.TrimLeft(string(*s), " \t\r\n"), token)
	*s = scanner(rest)
	return found
}

func (s *scanner) text() (string, bool) {
	if !s.skip(`"`) {
		return "", false
	}
	rest := string(*s)
	for i := 0; i < len(rest); i++ {
		switch rest[i] {
		case '\\':
			i++
		case '"':
			*s = scanner(rest[i+1:])
			return rest[:i], true
		}
	}
	*s = ""
	return "", false
}

func (s *scanner) integer() (int64, bool) {
	s.skip("")
	digits := string(*s)
	rest := strings.TrimLeft(digits, "0123456789")
	n, err := strconv.ParseInt(digits[:len(digits)-len(rest)], 10, 32)
	*s = scanner(rest)
	return n, err == nil
}
