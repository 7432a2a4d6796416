package rpc

import (
	"strconv"

	"golang.org/x/net/http2/hpack"
)

// encoder writes header blocks. It adds only two fields to the client's dynamic table,
// which nearly every gRPC response contains. So their indexes are known without a
// search, and each takes one byte. All other fields are literals.
type encoder struct {
	off    bool // the client's table is smaller than tableBytesMin, and is not used
	resize bool // the next block must begin with a table size update

	entries         int // number of fields in the dynamic table
	contentType, ok int // insertion order of the two fields, starting at 1; 0 if not added
}

const (
	tableBytesMin = 4096 // the size of a client's table unless its settings change it

	// Indexes in the static table.
	indexStatus      = 8 // :status 200
	indexContentType = 31
	firstDynamic     = 62

	// Types of fields. The other bits of the first byte are an index.
	indexedField        = 0x80
	literalIndexedField = 0x40
	literalField        = 0x00
	tableSizeUpdate     = 0x20
)

// limitTable applies the client's setting for the size of its table.
func (e *encoder) limitTable(bytes uint32) {
	if bytes < tableBytesMin && !e.off {
		e.off, e.resize = true, true
	}
}

// begin must be called at the start of each block.
func (e *encoder) begin(b []byte) []byte {
	if e.resize {
		e.resize = false
		b = append(b, tableSizeUpdate) // the new size is 0
	}
	return b
}

// status appends the pseudo header field that every response begins with.
func (e *encoder) status(b []byte, httpStatus int) []byte {
	if httpStatus == 200 {
		return append(b, indexedField|indexStatus)
	}
	return appendString(append(b, literalField|indexStatus), strconv.Itoa(httpStatus))
}

// responseHeaders appends the fields with which every gRPC response begins.
func (e *encoder) responseHeaders(b []byte, httpStatus int, contentType string) []byte {
	b = e.status(b, httpStatus)
	if e.off || contentType != grpcContentType {
		b = appendInt(b, literalField, 4, indexContentType)
		return appendString(b, contentType)
	}
	if e.contentType > 0 {
		return append(b, e.indexed(e.contentType))
	}
	e.entries++
	e.contentType = e.entries
	b = append(b, literalIndexedField|indexContentType)
	return appendString(b, contentType)
}

// grpcStatus appends the status code.
func (e *encoder) grpcStatus(b []byte, code int) []byte {
	const name = "grpc-status"
	if e.off || code != 0 {
		return e.field(b, name, strconv.Itoa(code))
	}
	if e.ok > 0 {
		return append(b, e.indexed(e.ok))
	}
	e.entries++
	e.ok = e.entries
	b = appendString(append(b, literalIndexedField), name)
	return appendString(b, "0")
}

// field appends a literal field.
func (e *encoder) field(b []byte, name, value string) []byte {
	b = appendString(append(b, literalField), name)
	return appendString(b, value)
}

// indexed returns the encoding of the field that was added as number n.
func (e *encoder) indexed(n int) byte { return byte(indexedField | firstDynamic + e.entries - n) }

func appendString(b []byte, s string) []byte {
	if n := hpack.HuffmanEncodeLength(s); n < uint64(len(s)) {
		b = appendInt(b, 0x80, 7, n)
		return hpack.AppendHuffmanString(b, s)
	}
	b = appendInt(b, 0, 7, uint64(len(s)))
	return append(b, s...)
}

// appendInt appends n as HPACK does: in the given number of bits of the first byte,
// and in further bytes if necessary.
func appendInt(b []byte, first byte, bits int, n uint64) []byte {
	most := uint64(1)<<bits - 1
	if n < most {
		return append(b, first|byte(n))
	}
	b = append(b, first|byte(most))
	for n -= most; n >= 0x80; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	return append(b, byte(n))
}
