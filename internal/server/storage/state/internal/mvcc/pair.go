package mvcc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// A pair is an encoded mvccpb.KeyValue. Its value is the last field, so the response to a
// request with KeysOnly contains a prefix of the pair: its metadata.
//
// The key of a row of history is its position (main, sub). The value is
//
//	flags 1 | main of the previous version 8 | its sub 4 | length of the note uvarint | note | pair
//
// where the note and its length exist only if the flag rowNoted is set. The position of the
// previous version is stored so that the pair that an event has replaced can be read. The pair
// of a deletion contains only key and mod_revision.
const (
	rowKeyBytes  = 1 + 8 + 4
	rowHeadBytes = 1 + 8 + 4

	rowDeleted byte = 1 << 0
	rowSingle  byte = 1 << 1 // this is the only change of its revision
	rowNoted   byte = 1 << 2
	rowFlags        = rowDeleted | rowSingle | rowNoted

	tagKey     = 1<<3 | byte(protowire.BytesType)
	tagCreate  = 2<<3 | byte(protowire.VarintType)
	tagMod     = 3<<3 | byte(protowire.VarintType)
	tagVersion = 4<<3 | byte(protowire.VarintType)
	tagValue   = 5<<3 | byte(protowire.BytesType)
	tagLease   = 6<<3 | byte(protowire.VarintType)
)

func appendRowKey(dst []byte, at Position) []byte {
	dst = append(dst, table.History)
	dst = binary.BigEndian.AppendUint64(dst, uint64(at.Main))
	return binary.BigEndian.AppendUint32(dst, uint32(at.Sub))
}

func appendRowHead(dst []byte, flags byte, before Position, note string) []byte {
	if note != "" {
		flags |= rowNoted
	}
	dst = append(dst, flags)
	dst = binary.BigEndian.AppendUint64(dst, uint64(before.Main))
	dst = binary.BigEndian.AppendUint32(dst, uint32(before.Sub))
	if note != "" {
		dst = protowire.AppendVarint(dst, uint64(len(note)))
		dst = append(dst, note...)
	}
	return dst
}

// row is a decoded row of history. Its bytes are parts of the encoded row.
type row struct {
	at, before Position
	deleted    bool
	single     bool
	note       []byte
	pair       []byte
}

var errRow = errors.New("mvcc: damaged row of history")

func parseRow(key, value []byte) (row, error) {
	if len(key) != rowKeyBytes || len(value) < rowHeadBytes || value[0]&^rowFlags != 0 {
		return row{}, fmt.Errorf("%w at %x", errRow, key)
	}
	r := row{
		at:      position(key[1:]),
		before:  position(value[1:]),
		deleted: value[0]&rowDeleted != 0,
		single:  value[0]&rowSingle != 0,
		pair:    value[rowHeadBytes:],
	}
	if value[0]&rowNoted != 0 {
		note, n := protowire.ConsumeBytes(r.pair)
		if len(note) == 0 {
			return row{}, fmt.Errorf("%w at %x", errRow, key)
		}
		r.note, r.pair = note, r.pair[n:]
	}
	return r, nil
}

var anyRowKey = make([]byte, rowKeyBytes)

// Head returns how many of the first bytes of a row Open needs: all except the value of the pair.
func Head(value []byte) int {
	r, err := parseRow(anyRowKey, value)
	if err != nil {
		return len(value)
	}
	f, err := parsePair(r.pair)
	if err != nil {
		return len(value)
	}
	return len(value) - len(r.pair) + f.metaSize
}

func position(b []byte) Position {
	return Position{
		Main: Revision(binary.BigEndian.Uint64(b)),
		Sub:  int32(binary.BigEndian.Uint32(b[8:])),
	}
}

// pairMeta contains the fields of a pair except the value.
type pairMeta struct {
	key []byte
	mod Revision
	meta
	metaSize int // size of the fields before the value
}

// appendMeta appends all fields of a pair except the value.
func appendMeta[K []byte | string](dst []byte, key K, mod Revision, m meta) []byte {
	dst = append(dst, tagKey)
	dst = protowire.AppendVarint(dst, uint64(len(key)))
	dst = append(dst, key...)
	dst = appendField(dst, tagCreate, int64(m.create))
	dst = appendField(dst, tagMod, int64(mod))
	dst = appendField(dst, tagVersion, m.number)
	return appendField(dst, tagLease, m.lease)
}

func appendField(dst []byte, tag byte, n int64) []byte {
	if n == 0 {
		return dst
	}
	dst = append(dst, tag)
	return protowire.AppendVarint(dst, uint64(n))
}

func appendValue(dst, value []byte) []byte {
	if len(value) == 0 {
		return dst
	}
	dst = append(dst, tagValue)
	dst = protowire.AppendVarint(dst, uint64(len(value)))
	return append(dst, value...)
}

func metaBytes(keyBytes int, mod Revision, m meta) int {
	return 1 + varintBytes(uint64(keyBytes)) + keyBytes +
		fieldBytes(int64(m.create)) + fieldBytes(int64(mod)) + fieldBytes(m.number) + fieldBytes(m.lease)
}

func valueBytes(n int) int {
	if n == 0 {
		return 0
	}
	return 1 + varintBytes(uint64(n)) + n
}

func fieldBytes(n int64) int {
	if n == 0 {
		return 0
	}
	return 1 + varintBytes(uint64(n))
}

func varintBytes(n uint64) int { return (bits.Len64(n|1) + 6) / 7 }

// Metadata returns the version and the lease of a pair that is in memory. It takes a third of the
// time of parsePair, which checks more.
func Metadata(pair []byte) (version, lease int64) {
	keyBytes, n := binary.Uvarint(pair[1:])
	for b := pair[1+n+int(keyBytes):]; len(b) > 0 && b[0] != tagValue; b = b[1+n:] {
		var x uint64
		x, n = binary.Uvarint(b[1:])
		must(n > 0, "stored pairs can be decoded")
		switch b[0] {
		case tagVersion:
			version = int64(x)
		case tagLease:
			lease = int64(x)
		}
	}
	return version, lease
}

func valueOf(pair []byte, metaSize int) []byte {
	if metaSize == len(pair) {
		return nil
	}
	_, n := protowire.ConsumeVarint(pair[metaSize+1:])
	return pair[metaSize+1+n:]
}

// parsePair decodes a pair that was written by appendMeta and appendValue.
func parsePair(b []byte) (pairMeta, error) {
	var f pairMeta
	if len(b) == 0 || b[0] != tagKey {
		return f, errRow
	}
	key, n := protowire.ConsumeBytes(b[1:])
	if n < 0 || len(key) == 0 {
		return f, errRow
	}
	f.key = key
	at := 1 + n
	for at < len(b) && b[at] != tagValue {
		x, n := protowire.ConsumeVarint(b[at+1:])
		if n < 0 {
			return f, errRow
		}
		switch b[at] {
		case tagCreate:
			f.create = Revision(x)
		case tagMod:
			f.mod = Revision(x)
		case tagVersion:
			f.number = int64(x)
		case tagLease:
			f.lease = int64(x)
		default:
			return f, errRow
		}
		at += 1 + n
	}
	f.metaSize = at
	if at < len(b) {
		if _, n := protowire.ConsumeBytes(b[at+1:]); n < 0 || at+1+n != len(b) {
			return f, errRow
		}
	}
	return f, nil
}

// Pair is a key's value and metadata at a revision. The value is loaded on demand.
type Pair struct {
	Create, Mod Revision
	Version     int64
	Lease       int64

	store   *Store
	version *version
	at      Revision // revision of the read
}

// Exists reports whether the key exists.
func (p Pair) Exists() bool { return p.version != nil }

// Bytes returns the encoded pair.
func (p Pair) Bytes() ([]byte, error) { return p.store.load(p.version, p.at) }

// Value returns the value.
func (p Pair) Value() ([]byte, error) {
	pair, err := p.Bytes()
	if err != nil {
		return nil, err
	}
	return valueOf(pair, int(p.version.metaSize)), nil
}

func (s *Store) pair(v *version, at Revision) Pair {
	if v == nil {
		return Pair{}
	}
	m := v.meta()
	return Pair{Create: m.create, Mod: v.main, Version: m.number, Lease: m.lease, store: s, version: v, at: at}
}

// Size returns the size of the value.
func (p Pair) Size() int {
	encoded := int(p.version.size - p.version.metaSize)
	if encoded == 0 {
		return 0
	}
	n := encoded - 1 - varintBytes(uint64(encoded-1))
	if valueBytes(n) < encoded { // the length itself takes fewer bytes than assumed
		n++
	}
	return n
}

// Note returns the note beside the pair, or "".
func (p Pair) Note() string {
	if p.version == nil {
		return ""
	}
	return p.version.note()
}
