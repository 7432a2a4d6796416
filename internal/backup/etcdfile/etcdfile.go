// Package etcdfile reads and writes the database files of etcd, which are also the content
// of its snapshots. It knows the buckets and their rows, but not what a server does with
// them.
//
// A file consists of pages of 4,096 bytes as bbolt defines them. Each bucket is a B+tree.
// Two meta pages contain the root of the tree of buckets. A snapshot ends with the SHA-256
// of all bytes before it.
//
// EF1: writing needs memory for a few pages, and no temporary file.
// EF2: a file may be truncated, damaged or hostile. Reading it returns an error that names the
// page, and takes no more time and memory than its size justifies.
package etcdfile

import (
	"crypto/sha256"
	"encoding/binary"
	"hash/fnv"
)

// Names of the buckets. A file may lack some of them, and have others.
const (
	KeyBucket   = "key"
	MetaBucket  = "meta"
	LeaseBucket = "lease"
	AuthBucket  = "auth"
	UserBucket  = "authUsers"
	RoleBucket  = "authRoles"

	// FormatBucket is one of kvorum, which etcd ignores. It says how to read the others.
	FormatBucket = "kvorumFormat"

	// TimesBucket exists only in a file of changes, which continues a snapshot.
	TimesBucket = "kvorumTimes"
)

// TakenKey is a key in FormatBucket. The value is when the data were read, in Unix milliseconds, 8 bytes.
var TakenKey = []byte("taken")

// HashBytes is the size of the hash at the end of a snapshot.
const HashBytes = sha256.Size

const (
	pageBytes    = 4096
	headBytes    = 16 // page header: number 8 | flags 2 | count 2 | overflow pages 4
	elementBytes = 16 // descriptor of a pair or child; these precede the page's keys and values

	branchPage   = 0x01
	leafPage     = 0x02
	metaPage     = 0x04
	freelistPage = 0x10

	metaMagic   = 0xed0cdaed
	metaVersion = 2
	metaBytes   = 64 // size of a meta page, excluding the page header
	bucketFlag  = 1  // marks a pair whose value is the root of a bucket
	bucketBytes = 16 // root 8 | sequence 8
)

var little = binary.LittleEndian

// meta is the content of a meta page.
type meta struct {
	pageBytes   uint32
	root        uint64
	freelist    uint64
	pages       uint64
	transaction uint64
}

func (m meta) encode() []byte {
	b := little.AppendUint32(make([]byte, 0, metaBytes), metaMagic)
	b = little.AppendUint32(b, metaVersion)
	b = little.AppendUint32(b, m.pageBytes)
	b = little.AppendUint32(b, 0)
	for _, x := range []uint64{m.root, 0, m.freelist, m.pages, m.transaction} {
		b = little.AppendUint64(b, x)
	}
	return little.AppendUint64(b, checksum(b))
}

// parseMeta returns false if b is not an undamaged meta page without its head.
func parseMeta(b []byte) (m meta, ok bool) {
	const sum = metaBytes - 8
	if len(b) < metaBytes || little.Uint32(b) != metaMagic || little.Uint32(b[4:]) != metaVersion || little.Uint64(b[sum:]) != checksum(b[:sum]) {
		return m, false
	}
	return meta{
		pageBytes: little.Uint32(b[8:]), root: little.Uint64(b[16:]), freelist: little.Uint64(b[32:]),
		pages: little.Uint64(b[40:]), transaction: little.Uint64(b[48:]),
	}, true
}

func checksum(b []byte) uint64 {
	h := fnv.New64a()
	h.Write(b)
	return h.Sum64()
}
