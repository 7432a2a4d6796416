package mvcc

import (
	"sync/atomic"
	"unsafe"
)

// record is a key and its versions. The tree and the index contain records. A put to an
// existing key changes only the head.
//
// The key is stored in the same allocation, from start on. This saves 16 bytes for each key, the
// garbage collector an object, and comparisons of keys a cache miss.
type record struct {
	head     atomic.Pointer[version] // the newest version; not nil once readers can find the record
	marks    atomic.Uint32
	keyBytes uint32 // more than inlineMax if this is the first field of a longRecord
	start    [8]byte
}

// longRecord is a record whose key is too long for the same allocation.
type longRecord struct {
	record
	key string
}

const inlineMax = 240

// newRecord returns a record with a copy of key, and its first version. If that has only the fields
// of a version, both are in one allocation. The sizes are those that Go's allocator has.
func newRecord(key []byte, at Position, m meta, note string) (*record, *version) {
	var r *record
	var v *version
	simple := note == "" && m == meta{create: at.Main, number: 1}
	switch n := len(key) - len(record{}.start); {
	case n <= 8:
		r, v = inline[[8]byte](key, simple)
	case n <= 24:
		r, v = inline[[24]byte](key, simple)
	case n <= 40:
		r, v = inline[[40]byte](key, simple)
	case n <= 56:
		r, v = inline[[56]byte](key, simple)
	case n <= 72:
		r, v = inline[[72]byte](key, simple)
	case n <= 88:
		r, v = inline[[88]byte](key, simple)
	case n <= 104:
		r, v = inline[[104]byte](key, simple)
	case n <= 136:
		r, v = inline[[136]byte](key, simple)
	case n <= inlineMax-len(record{}.start):
		r, v = inline[[inlineMax - len(record{}.start)]byte](key, simple)
	default:
		long := &longRecord{key: string(key)}
		long.keyBytes = inlineMax + 1
		r = &long.record
	}
	if v == nil {
		v = newVersion(at, m, note)
	} else {
		v.main, v.sub = at.Main, at.Sub
	}
	r.head.Store(v)
	return r, v
}

// inline returns a record with a key whose last bytes are in rest, and a version in the same
// allocation if simple is set.
func inline[Rest any](key []byte, simple bool) (r *record, v *version) {
	if simple {
		both := new(struct {
			version
			record
			rest Rest
		})
		r, v = &both.record, &both.version
	} else {
		r = &new(struct {
			record
			rest Rest
		}).record
	}
	r.keyBytes = uint32(len(key))
	copy(unsafe.Slice(&r.start[0], len(key)), key)
	return r, v
}

func (r *record) key() string {
	if r.keyBytes > inlineMax {
		return (*longRecord)(unsafe.Pointer(r)).key
	}
	return unsafe.String(&r.start[0], r.keyBytes)
}

const (
	markRead  = 1 << iota // read since evict has visited the record
	markDirty             // in the writer's list for the next sweep
)

// exists reports whether the newest version is not a deletion.
func (r *record) exists() bool { return !r.head.Load().deleted }

func (r *record) mark(bit uint32) {
	if r.marks.Load()&bit == 0 { // usually it is set, and a load does not invalidate the cache line
		r.marks.Or(bit)
	}
}

// version is the state of a key from one revision until the next version. Once a view contains
// it, only pair changes.
//
// Most keys of a large store are written once, so the first version of a key without a lease has
// only these fields. Other versions are the first field of a laterVersion.
type version struct {
	main     Revision
	pair     atomic.Pointer[byte] // the pair of size bytes; nil or retired if it is not cached
	size     uint32
	metaSize uint32 // size of the pair without its value
	sub      int32
	deleted  bool
	single   bool // the only change of its revision
	shape    shape
	reach    uint8 // see links
}

// shape is the type of the struct whose first field a version is.
type shape uint8

const (
	shapeFirst  shape = iota // version itself
	shapeLater               // laterVersion
	shapeLeased              // leasedVersion
	shapeNoted               // notedVersion
)

// laterVersion is a version without a lease or a note. It fills one cache line.
type laterVersion struct {
	version
	create Revision
	number int64

	prev, jump undoRef // see links
}

// leasedVersion is a version with a lease.
type leasedVersion struct {
	laterVersion
	lease int64
}

// notedVersion is a version with a note, as few have one.
type notedVersion struct {
	leasedVersion
	note string
}

// meta is the metadata of a pair except its revision. It is zero for a deletion.
type meta struct {
	create Revision
	number int64 // counts the versions from 1
	lease  int64
}

// newVersion returns a version that can have predecessors.
func newVersion(at Position, m meta, note string) *version {
	var l *laterVersion
	switch {
	case note != "":
		n := &notedVersion{note: note}
		l, n.lease, n.shape = &n.laterVersion, m.lease, shapeNoted
	case m.lease != 0:
		n := &leasedVersion{lease: m.lease}
		l, n.shape = &n.laterVersion, shapeLeased
	default:
		l = new(laterVersion)
		l.shape = shapeLater
	}
	l.create, l.number = m.create, m.number
	l.main, l.sub, l.deleted = at.Main, at.Sub, m.number == 0
	return &l.version
}

// later returns the struct that contains v, or nil if there is none.
func (v *version) later() *laterVersion {
	if v.shape == shapeFirst {
		return nil
	}
	return (*laterVersion)(unsafe.Pointer(v))
}

func (v *version) meta() meta {
	switch l := v.later(); v.shape {
	case shapeFirst:
		return meta{create: v.main, number: 1}
	case shapeLater:
		return meta{create: l.create, number: l.number}
	default:
		return meta{l.create, l.number, (*leasedVersion)(unsafe.Pointer(v)).lease}
	}
}

// note returns the note of the version, or "".
func (v *version) note() string {
	if v.shape != shapeNoted {
		return ""
	}
	return (*notedVersion)(unsafe.Pointer(v)).note
}

func (v *version) links() links {
	if l := v.later(); l != nil {
		return links{v.main, l.prev, l.jump, v.reach}
	}
	return links{main: v.main}
}

// link sets the links of a version that readers cannot find yet.
func (v *version) link(prev, jump undoRef, reach uint8) {
	l := v.later()
	must(l != nil, "only the first version of a key has no previous one")
	l.prev, l.jump, l.reach = prev, jump, reach
}

func (v *version) at() Position { return Position{v.main, v.sub} }

// bytes returns the size of the row of v in the table.
func (v *version) bytes() int64 { return int64(rowKeyBytes + v.headBytes() + int(v.size)) }

// headBytes returns the size of what precedes the pair in the row of v.
func (v *version) headBytes() int {
	n := len(v.note())
	if n == 0 {
		return rowHeadBytes
	}
	return rowHeadBytes + varintBytes(uint64(n)) + n
}

// retired takes the place of a pair that must not be cached, because no eviction would find its version.
var retired = new(byte)

// cached returns the pair if it is cached, or nil.
func (v *version) cached() []byte {
	if p := v.pair.Load(); p != nil && p != retired {
		return unsafe.Slice(p, v.size)
	}
	return nil
}
