// Package callwire defines the messages of a call stream: a bidirectional gRPC stream that carries many unary calls. It does no I/O.
// docs/decisions/0035-call-stream.md explains the design.
//
// A message is a sequence of records. Each record has the same six parts, of which its Kind uses some:
//
//	kind      one byte
//	call      varint
//	value     varint
//	timeout   varint, in nanoseconds
//	text      varint length, and bytes
//	body      varint length, and bytes
//
// The format has no version. An incompatible one needs another Path, which earlier servers decline.
package callwire

import (
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"time"
)

// Path is the gRPC method of a call stream.
const Path = "/kvorum.Calls/Carry"

// DirectMark is the value of SETTINGS_MAX_HEADER_LIST_SIZE by which a client marks its connection. An HTTP/2 intermediary forwards
// headers but sends its own settings, so a server that sees the mark knows that there is none. The value is just below 16 MiB.
const DirectMark = 16<<20 - 0x6b76

// Limits of a client's messages. A call that exceeds one of them is sent as a unary call.
const (
	MessageBytesMax  = 48 << 10
	RequestBytesMax  = 16 << 10
	CallTextBytesMax = 256
	MethodBytesMax   = 4 << 10 // of the path and the encoded headers together
	HeadersMax       = 32
	MethodsMax       = 64 // entries of the table
)

// Kind is the type of a record.
type Kind byte

// Records of the client.
const (
	// Define sets entry Value of the table of methods. Text is the path, and Body has the headers.
	Define Kind = 1 + iota
	// Call starts a call of the method in entry Value. Text is the result of CallText, and Body is the request.
	Call
	// Cancel ends a call. The server sends no further records for it.
	Cancel
)

// Records of the server.
const (
	// Header has the headers of a response in Body. It is omitted if there are none.
	Header Kind = Cancel + 1 + iota
	// Data has the next part of a response in Body. The first part begins with gRPC's prefix of five bytes.
	Data
	// End ends a call with the status code Value and the message Text. Body has the trailers.
	End
	// Refuse ends a call that the server has not started.
	Refuse
)

// CallText encodes the two headers that differ between the calls of a method: the request ID and the position. Either may be empty, and
// neither may contain a line feed.
func CallText(requestID, position string) []byte {
	text := append(make([]byte, 0, len(requestID)+1+len(position)), requestID...)
	if position != "" {
		text = append(append(text, '\n'), position...)
	}
	return text
}

// ParseCallText is the inverse of CallText.
func ParseCallText(text []byte) (requestID, position string) {
	requestID, position, _ = strings.Cut(string(text), "\n")
	return requestID, position
}

// DetailsTrailer has the encoded status of a call, if that has details.
const DetailsTrailer = "grpc-status-details-bin"

// Record is a part of a message.
type Record struct {
	Kind    Kind
	Call    uint32 // chosen by the client; unique among its open calls
	Value   uint32
	Timeout time.Duration // 0: none
	Text    []byte
	Body    []byte
}

// OverheadMax is the largest size of an encoded record without its text and body.
const OverheadMax = 1 + 4*binary.MaxVarintLen32 + binary.MaxVarintLen64

// ErrMalformed is the error for bytes that violate the format.
var ErrMalformed = errors.New("callwire: malformed message")

// Append appends the encoded record to b.
func (r *Record) Append(b []byte) []byte {
	b = append(b, byte(r.Kind))
	b = binary.AppendUvarint(b, uint64(r.Call))
	b = binary.AppendUvarint(b, uint64(r.Value))
	b = binary.AppendUvarint(b, uint64(r.Timeout))
	return appendBytes(appendBytes(b, r.Text), r.Body)
}

func appendBytes[T string | []byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// Next decodes the first record of a message, and returns the rest. The record's text and body are parts of the message.
func Next(message []byte) (_ Record, rest []byte, _ error) {
	if len(message) == 0 || Kind(message[0]) < Define || Kind(message[0]) > Refuse {
		return Record{}, nil, ErrMalformed
	}
	d := decoder{rest: message[1:]}
	r := Record{Kind: Kind(message[0])}
	r.Call = uint32(d.number(math.MaxUint32))
	r.Value = uint32(d.number(math.MaxUint32))
	r.Timeout = time.Duration(d.number(math.MaxInt64))
	r.Text = d.bytes()
	r.Body = d.bytes()
	if d.failed || !r.isWithinLimits() {
		return Record{}, nil, ErrMalformed
	}
	return r, d.rest, nil
}

func (r *Record) isWithinLimits() bool {
	switch r.Kind {
	case Define:
		return r.Value < MethodsMax && len(r.Text)+len(r.Body) <= MethodBytesMax
	case Call:
		return r.Value < MethodsMax && len(r.Text) <= CallTextBytesMax && len(r.Body) <= RequestBytesMax
	}
	return true
}

// decoder reads the parts of a record. After a failure, it returns zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) number(limit uint64) uint64 {
	value, n := binary.Uvarint(d.rest)
	if n <= 0 || value > limit {
		d.rest, d.failed = nil, true
		return 0
	}
	d.rest = d.rest[n:]
	return value
}

func (d *decoder) bytes() []byte {
	n := d.number(math.MaxInt32)
	if n > uint64(len(d.rest)) {
		d.rest, d.failed = nil, true
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// AppendField appends a header or trailer to the body of a record. Binary values are not encoded in base64.
func AppendField(body []byte, name, value string) []byte {
	return appendBytes(appendBytes(body, name), value)
}

// Fields calls visit for each header or trailer in the body of a record. It fails if there are more than limit.
func Fields(body []byte, limit int, visit func(name, value string)) error {
	for d := (decoder{rest: body}); len(d.rest) > 0; limit-- {
		name, value := d.bytes(), d.bytes()
		if d.failed || limit == 0 {
			return ErrMalformed
		}
		visit(string(name), string(value))
	}
	return nil
}
