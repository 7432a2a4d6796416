package etcdfile

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
)

// Revision is the key of a row in KeyBucket: the place of one change in the history.
type Revision struct {
	Main    int64
	Sub     int64 // order within the revision
	Deleted bool  // the change is a deletion, whose pair contains only the key
}

const (
	revisionBytes = 8 + 1 + 8
	deletedMark   = 't'
)

// Append appends the encoded revision: main 8 | _ | sub 8, and t for a deletion.
func (r Revision) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.Main))
	dst = append(dst, '_')
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.Sub))
	if r.Deleted {
		dst = append(dst, deletedMark)
	}
	return dst
}

// ParseRevision decodes a revision.
func ParseRevision(b []byte) (Revision, error) {
	deleted := len(b) == revisionBytes+1 && b[revisionBytes] == deletedMark
	if (len(b) != revisionBytes && !deleted) || b[8] != '_' {
		return Revision{}, damaged("%.50x is not a valid revision", b)
	}
	r := Revision{int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[9:])), deleted}
	if r.Main < 0 || r.Sub < 0 {
		return Revision{}, damaged("revision %x is negative", b)
	}
	return r, nil
}

// Pair is the value of a row in KeyBucket, an encoded mvccpb.KeyValue. A pair without a key
// only takes up its revision.
type Pair struct {
	Key, Value           []byte
	Create, Mod, Version int64
	Lease                int64
}

const (
	tagBytes  = byte(protowire.BytesType)
	tagVarint = byte(protowire.VarintType)
)

// Append appends the encoded pair, byte for byte as etcd does.
func (p *Pair) Append(dst []byte) []byte {
	dst = appendBytes(dst, 1, p.Key)
	dst = appendVarint(dst, 2, p.Create)
	dst = appendVarint(dst, 3, p.Mod)
	dst = appendVarint(dst, 4, p.Version)
	dst = appendBytes(dst, 5, p.Value)
	return appendVarint(dst, 6, p.Lease)
}

func appendBytes(dst []byte, field byte, b []byte) []byte {
	if len(b) == 0 {
		return dst
	}
	return protowire.AppendBytes(append(dst, field<<3|tagBytes), b)
}

func appendVarint(dst []byte, field byte, n int64) []byte {
	if n == 0 {
		return dst
	}
	return protowire.AppendVarint(append(dst, field<<3|tagVarint), uint64(n))
}

// ParsePair decodes a pair. Its key and value are parts of b.
func ParsePair(b []byte) (p Pair, err error) {
	ok := Fields(b, func(f Field) {
		switch f.Number {
		case 1:
			p.Key = f.Bytes
		case 2:
			p.Create = int64(f.Uint)
		case 3:
			p.Mod = int64(f.Uint)
		case 4:
			p.Version = int64(f.Uint)
		case 5:
			p.Value = f.Bytes
		case 6:
			p.Lease = int64(f.Uint)
		}
	})
	if !ok {
		return p, damaged("%.50x is not a valid key-value pair", b)
	}
	return p, nil
}

// Lease is the value of a row in LeaseBucket. Its key is the id, 8 bytes.
type Lease struct {
	ID, TTL   int64
	Remaining int64 // 0 if the lease was renewed since its last checkpoint
}

// Append appends the encoded lease.
func (l Lease) Append(dst []byte) []byte {
	return appendVarint(appendVarint(appendVarint(dst, 1, l.ID), 2, l.TTL), 3, l.Remaining)
}

// ParseLease decodes a lease.
func ParseLease(b []byte) (l Lease, err error) {
	ok := Fields(b, func(f Field) {
		switch f.Number {
		case 1:
			l.ID = int64(f.Uint)
		case 2:
			l.TTL = int64(f.Uint)
		case 3:
			l.Remaining = int64(f.Uint)
		}
	})
	if !ok {
		return l, damaged("%.50x is not a valid lease", b)
	}
	return l, nil
}

// Keys in MetaBucket, AuthBucket, and their values.
var (
	FinishedCompaction  = []byte("finishedCompactRev")  // a Revision
	ScheduledCompaction = []byte("scheduledCompactRev") // a Revision; the newest one counts
	StorageVersion      = []byte("storageVersion")      // text
	ConsistentIndex     = []byte("consistent_index")    // 8 bytes: the last raft entry in the file
	AuthEnabled         = []byte("authEnabled")         // one byte, 1 or 0
	AuthRevision        = []byte("authRevision")        // 8 bytes
)
