package load

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net/url"

	"golang.org/x/net/http2/hpack"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Method is a method of the API.
type Method uint8

const (
	KVPut Method = iota
	KVRange
	KVDeleteRange
	KVTxn
	KVCompact
	LeaseGrant
	LeaseKeepAlive
	WatchWatch
	AuthAuthenticate
	methods
)

var paths = [methods]string{
	KVPut:         "/etcdserverpb.KV/Put",
	KVRange:       "/etcdserverpb.KV/Range",
	KVDeleteRange: "/etcdserverpb.KV/DeleteRange",
	KVTxn:         "/etcdserverpb.KV/Txn",
	KVCompact:     "/etcdserverpb.KV/Compact",

	LeaseGrant:     "/etcdserverpb.Lease/LeaseGrant",
	LeaseKeepAlive: "/etcdserverpb.Lease/LeaseKeepAlive",
	WatchWatch:     "/etcdserverpb.Watch/Watch",

	AuthAuthenticate: "/etcdserverpb.Auth/Authenticate",
}

// Header fields that are the same in all requests of a connection. After the
// first request, each takes one byte.
const (
	fieldAuthority = int(methods) + iota // the numbers below are methods, for their paths
	fieldContentType
	fieldTE
	fieldUserAgent
	fieldToken
	fieldPosition
	headerFields
)

// Indexes in HPACK's static table (RFC 7541, appendix A).
const (
	staticMethodPost  = 0x80 | 3
	staticSchemeHTTP  = 0x80 | 6
	staticSchemeHTTPS = 0x80 | 7

	staticAuthority   = 1
	staticPath        = 4
	staticContentType = 31
	staticUserAgent   = 58
	staticEntries     = 61
)

// headerWriter encodes the headers of a connection's requests.
type headerWriter struct {
	authority string
	https     bool
	token     string // of a user; empty: none
	position  string // see Options.Position

	plain  bool // do not use the peer's table, which is too small
	resize bool // announce that in the next block

	added  int               // number of entries added to the peer's table
	placed [headerFields]int // number of the entry with a field, from 1; 0: none
}

// tableSize sets the size of the peer's table, from its SETTINGS. Our entries
// fit into the default size; a smaller table is not used.
func (w *headerWriter) tableSize(n uint32) {
	if n < 4096 && !w.plain {
		w.plain, w.resize = true, true
	}
}

func (w *headerWriter) append(b []byte, m Method) []byte {
	if w.resize {
		b = append(b, 0x20) // table size 0
		w.resize = false
	}
	scheme := byte(staticSchemeHTTP)
	if w.https {
		scheme = staticSchemeHTTPS
	}
	b = append(b, staticMethodPost, scheme)
	b = w.field(b, int(m), staticPath, "", paths[m])
	b = w.field(b, fieldAuthority, staticAuthority, "", w.authority)
	b = w.field(b, fieldContentType, staticContentType, "", "application/grpc")
	b = w.field(b, fieldTE, 0, "te", "trailers")
	if w.token != "" {
		b = w.field(b, fieldToken, 0, "token", w.token)
	}
	if w.position != "" {
		b = appendRandomID(w.field(b, fieldPosition, 0, extension.PositionHeader, w.position))
	}
	return w.field(b, fieldUserAgent, staticUserAgent, "", "kvorum-bench")
}

// appendRandomID appends a request ID of 32 characters, as a field that is not added to the peer's table.
func appendRandomID(b []byte) []byte {
	var id [16]byte
	binary.BigEndian.PutUint64(id[:], rand.Uint64())
	binary.BigEndian.PutUint64(id[8:], rand.Uint64())
	b = append(append(b, 0x00, byte(len(requestid.Header))), requestid.Header...)
	return hex.AppendEncode(append(b, byte(2*len(id))), id[:])
}

// field appends a field as its index in the peer's table, or in full, which
// adds it to the table. Its name is an entry of the static table, or name if
// static is 0.
func (w *headerWriter) field(b []byte, which, static int, name, value string) []byte {
	if place := w.placed[which]; place > 0 && !w.plain {
		// The newest entry has the lowest index.
		return appendPrefixed(b, 0x80, 7, staticEntries+1+w.added-place)
	}
	if w.plain {
		b = appendPrefixed(b, 0x00, 4, static)
	} else {
		b = appendPrefixed(b, 0x40, 6, static)
		w.added++
		w.placed[which] = w.added
	}
	if static == 0 {
		b = append(appendPrefixed(b, 0x00, 7, len(name)), name...)
	}
	return append(appendPrefixed(b, 0x00, 7, len(value)), value...)
}

// appendPrefixed appends an integer in HPACK's encoding: in the low bits of the
// first byte if it fits, otherwise continued with seven bits in each byte.
func appendPrefixed(b []byte, high byte, bits, n int) []byte {
	limit := 1<<bits - 1
	if n < limit {
		return append(b, high|byte(n))
	}
	b = append(b, high|byte(limit))
	for n -= limit; n >= 0x80; n >>= 7 {
		b = append(b, 0x80|byte(n))
	}
	return append(b, byte(n))
}

// outcome holds the status in the headers and trailers of a response.
type outcome struct {
	http    string // :status
	status  string // grpc-status
	message string // grpc-message, still percent-encoded
}

// err returns nil for success.
func (o outcome) err() error {
	switch {
	case o.status == "0":
		return nil
	case o.status != "":
		text, err := url.PathUnescape(o.message)
		if err != nil {
			text = o.message
		}
		return fmt.Errorf("grpc-status %s: %s", o.status, text)
	case o.http != "" && o.http != "200":
		return fmt.Errorf("http status %s", o.http)
	}
	return fmt.Errorf("the response has no grpc-status")
}

// headerReader decodes the headers of a connection's responses.
type headerReader struct {
	decoder *hpack.Decoder
	into    outcome

	// Servers refer to repeated fields by their index in the table. So the same
	// short blocks occur repeatedly, with the same meaning until the table
	// changes.
	known [4]struct {
		block []byte
		means outcome
	}
	used int
}

func newHeaderReader() *headerReader {
	r := &headerReader{}
	r.decoder = hpack.NewDecoder(4096, func(f hpack.HeaderField) {
		switch f.Name {
		case ":status":
			r.into.http = f.Value
		case "grpc-status":
			r.into.status = f.Value
		case "grpc-message":
			r.into.message = f.Value
		}
	})
	return r
}

// read returns have with the fields in block.
func (r *headerReader) read(block []byte, have outcome) (outcome, error) {
	for i := range r.used {
		if k := &r.known[i]; bytes.Equal(k.block, block) {
			return have.with(k.means), nil
		}
	}
	r.into = outcome{}
	if _, err := r.decoder.Write(block); err != nil {
		return have, fmt.Errorf("header block: %w", err)
	}
	if err := r.decoder.Close(); err != nil {
		return have, fmt.Errorf("header block: %w", err)
	}

	switch {
	case !onlyIndexes(block):
		r.used = 0
	case r.used < len(r.known):
		k := &r.known[r.used]
		k.block, k.means = append(k.block[:0], block...), r.into
		r.used++
	}
	return have.with(r.into), nil
}

// onlyIndexes reports whether all fields of the block are one-byte indexes.
// Such a block does not change the table.
func onlyIndexes(block []byte) bool {
	for _, b := range block {
		if b&0x80 == 0 || b == 0xff {
			return false
		}
	}
	return true
}

func (o outcome) with(more outcome) outcome {
	if more.http != "" {
		o.http = more.http
	}
	if more.status != "" {
		o.status = more.status
	}
	if more.message != "" {
		o.message = more.message
	}
	return o
}
