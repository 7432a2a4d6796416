package load

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
)

// This file encodes and decodes the few messages of the v3 API that the loads
// need. The generated code uses reflection, and would need more CPU than a good
// server. Tests compare both.

var errMalformed = errors.New("malformed answer")

func appendBytes(b []byte, field protowire.Number, v []byte) []byte {
	if len(v) == 0 {
		return b
	}
	b = protowire.AppendTag(b, field, protowire.BytesType)
	return protowire.AppendBytes(b, v)
}

func appendInt(b []byte, field protowire.Number, v int64) []byte {
	if v == 0 {
		return b
	}
	b = protowire.AppendTag(b, field, protowire.VarintType)
	return protowire.AppendVarint(b, uint64(v))
}

func appendBool(b []byte, field protowire.Number, v bool) []byte {
	return appendInt(b, field, int64(protowire.EncodeBool(v)))
}

// appendNested appends a field with the message that fill appends. If its
// length needs more than one byte, the message is moved.
func appendNested(b []byte, field protowire.Number, fill func([]byte) []byte) []byte {
	b = protowire.AppendTag(b, field, protowire.BytesType)
	start := len(b) + 1
	b = fill(append(b, 0))
	n := len(b) - start
	if extra := protowire.SizeVarint(uint64(n)) - 1; extra > 0 {
		b = append(b, make([]byte, extra)...)
		copy(b[start+extra:], b[start:start+n])
	}
	protowire.AppendVarint(b[:start-1], uint64(n))
	return b
}

func appendPut(b, key, value []byte) []byte {
	b = appendBytes(b, 1, key)
	return appendBytes(b, 2, value)
}

func appendLeasedPut(b, key, value []byte, lease int64) []byte {
	return appendInt(appendPut(b, key, value), 3, lease)
}

func appendGrant(b []byte, id, seconds int64) []byte {
	b = appendInt(b, 1, seconds)
	return appendInt(b, 2, id)
}

func appendLogin(b []byte, user, password string) []byte {
	b = appendBytes(b, 1, []byte(user))
	return appendBytes(b, 2, []byte(password))
}

func appendKeepAlive(b []byte, id int64) []byte { return appendInt(b, 1, id) }

func appendWatch(b, key, end []byte, from int64, prevKV bool) []byte {
	return appendNested(b, 1, func(b []byte) []byte {
		b = appendBytes(b, 1, key)
		b = appendBytes(b, 2, end)
		b = appendInt(b, 3, from)
		return appendBool(b, 6, prevKV)
	})
}

func appendProgressRequest(b []byte) []byte {
	return appendNested(b, 3, func(b []byte) []byte { return b })
}

type rangeRequest struct {
	key, end     []byte
	limit        int64
	serializable bool
}

func appendRange(b []byte, r rangeRequest) []byte {
	b = appendBytes(b, 1, r.key)
	b = appendBytes(b, 2, r.end)
	b = appendInt(b, 3, r.limit)
	return appendBool(b, 7, r.serializable)
}

func appendDelete(b, key []byte) []byte {
	return appendBytes(b, 1, key)
}

const (
	equal   = 0
	greater = 1
)

// appendCompareAndPut appends a transaction: if the mod revision of key is equal to
// modRevision, or greater, put value, else get key. Without a key it is 0.
func appendCompareAndPut(b, key, value []byte, is, modRevision int64) []byte {
	b = appendNested(b, 1, func(b []byte) []byte {
		b = appendInt(b, 1, is)
		b = appendInt(b, 2, 2) // target MOD
		b = appendBytes(b, 3, key)
		// A member of a oneof is written even when zero.
		b = protowire.AppendTag(b, 6, protowire.VarintType)
		return protowire.AppendVarint(b, uint64(modRevision))
	})
	b = appendPutIn(b, key, value)
	return appendNested(b, 3, func(b []byte) []byte {
		return appendNested(b, 1, func(b []byte) []byte { return appendRange(b, rangeRequest{key: key}) })
	})
}

// appendPutIn appends a put to a transaction without comparisons.
func appendPutIn(b, key, value []byte) []byte {
	return appendNested(b, 2, func(b []byte) []byte {
		return appendNested(b, 2, func(b []byte) []byte { return appendPut(b, key, value) })
	})
}

func appendCompact(b []byte, revision int64, physical bool) []byte {
	b = appendInt(b, 1, revision)
	return appendBool(b, 2, physical)
}

// fields iterates over the fields of a message without copying.
type fields struct {
	rest   []byte
	number protowire.Number
	varint uint64 // value of a varint field
	bytes  []byte // value of a length-delimited field
	err    error
}

// next advances to the next field. It returns false at the end or after an error.
func (f *fields) next() bool {
	if len(f.rest) == 0 {
		return false
	}
	number, kind, n := protowire.ConsumeTag(f.rest)
	if n < 0 {
		f.err = errMalformed
		return false
	}
	f.rest, f.number, f.varint, f.bytes = f.rest[n:], number, 0, nil
	switch kind {
	case protowire.VarintType:
		f.varint, n = protowire.ConsumeVarint(f.rest)
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(f.rest)
	default:
		n = protowire.ConsumeFieldValue(number, kind, f.rest)
	}
	if n < 0 {
		f.err = errMalformed
		return false
	}
	f.rest = f.rest[n:]
	return true
}

// response holds the fields of KV responses that the loads check. Its slices
// refer to the message.
type response struct {
	revision  int64 // of the header
	number    int64 // count of a range, deleted of a delete
	succeeded bool  // of a txn
	more      bool  // of a range

	pairs       int    // number of pairs in a range
	first, last []byte // the first and last pair, encoded

	responses     int    // number of responses in a txn
	firstResponse []byte // an encoded ResponseOp
}

func readHeader(message []byte, into *response) error {
	f := fields{rest: message}
	for f.next() {
		if f.number == 3 {
			into.revision = int64(f.varint)
		}
	}
	return f.err
}

// readPut decodes a PutResponse, or only the header of any other response.
func readPut(message []byte) (a response, err error) {
	f := fields{rest: message}
	for f.next() {
		if f.number == 1 {
			if err := readHeader(f.bytes, &a); err != nil {
				return a, err
			}
		}
	}
	return a, f.err
}

// readLogin returns the token in the response to a login.
func readLogin(message []byte) (token []byte, err error) {
	f := fields{rest: message}
	for f.next() {
		if f.number == 2 {
			token = f.bytes
		}
	}
	return token, f.err
}

// leaseResponse is the response to a grant or keep-alive.
type leaseResponse struct {
	id, seconds int64
	refusal     []byte
}

func readLease(message []byte) (g leaseResponse, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 2:
			g.id = int64(f.varint)
		case 3:
			g.seconds = int64(f.varint)
		case 4:
			g.refusal = f.bytes
		}
	}
	return g, f.err
}

// watchResponse is a message of a watch stream.
type watchResponse struct {
	created, canceled bool
	reason            []byte
	events            int
}

// readWatch decodes a WatchResponse. It calls each for its events, unless each
// is nil.
func readWatch(message []byte, each func(event []byte) error) (t watchResponse, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 3:
			t.created = f.varint != 0
		case 4:
			t.canceled = f.varint != 0
		case 6:
			t.reason = f.bytes
		case 11:
			t.events++
			if each != nil {
				if err := each(f.bytes); err != nil {
					return t, err
				}
			}
		}
	}
	return t, f.err
}

// readReached returns the revision of the last event in a WatchResponse, or without events, that of its header. The
// header of a response with events may be ahead of them.
func readReached(message []byte) (int64, error) {
	var last []byte
	if _, err := readWatch(message, func(event []byte) error { last = event; return nil }); err != nil {
		return 0, err
	}
	if last == nil {
		a, err := readPut(message)
		return a.revision, err
	}
	p, err := readEvent(last)
	return p.modRevision, err
}

// readEvent returns the pair of an encoded event.
func readEvent(event []byte) (pair, error) {
	f := fields{rest: event}
	for f.next() {
		if f.number == 2 {
			return readPair(f.bytes)
		}
	}
	return pair{}, errMalformed
}

func readRange(message []byte) (a response, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 1:
			if err := readHeader(f.bytes, &a); err != nil {
				return a, err
			}
		case 2:
			if a.pairs == 0 {
				a.first = f.bytes
			}
			a.last = f.bytes
			a.pairs++
		case 3:
			a.more = f.varint != 0
		case 4:
			a.number = int64(f.varint)
		}
	}
	return a, f.err
}

func readDelete(message []byte) (a response, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 1:
			if err := readHeader(f.bytes, &a); err != nil {
				return a, err
			}
		case 2:
			a.number = int64(f.varint)
		}
	}
	return a, f.err
}

func readTxn(message []byte) (a response, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 1:
			if err := readHeader(f.bytes, &a); err != nil {
				return a, err
			}
		case 2:
			a.succeeded = f.varint != 0
		case 3:
			if a.responses == 0 {
				a.firstResponse = f.bytes
			}
			a.responses++
		}
	}
	return a, f.err
}

// readRangeOp decodes the range response in an encoded ResponseOp.
func readRangeOp(op []byte) (response, error) {
	f := fields{rest: op}
	for f.next() {
		if f.number == 1 {
			return readRange(f.bytes)
		}
	}
	return response{}, errMalformed
}

type pair struct {
	key, value  []byte
	modRevision int64
}

func readPair(message []byte) (p pair, err error) {
	f := fields{rest: message}
	for f.next() {
		switch f.number {
		case 1:
			p.key = f.bytes
		case 3:
			p.modRevision = int64(f.varint)
		case 5:
			p.value = f.bytes
		}
	}
	return p, f.err
}
