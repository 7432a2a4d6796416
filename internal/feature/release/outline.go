package release

import (
	"errors"
	"hash/crc32"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// ErrLostRelease means that a folder has some keys, but that they do not replace the release that a machine has.
var ErrLostRelease = errors.New("the store was replaced, and has neither a release of the folder nor most of the keys of the last one")

// An Outline describes the copy of a release well enough to tell whether another store has most of its keys. The zero value
// stands for a copy that is not a release. Machines store it as JSON, which later versions must keep reading.
type Outline struct {
	Lineage lineage.ID `json:"history,omitzero"` // of the store that had the release
	Keys    []uint32   `json:"keys"`             // the lowest checksums of the keys, sorted
}

// outlineKeys lets an outline fit into an extended attribute. Of a larger folder, it has a sample.
const outlineKeys = 128

// ChecksumOf returns the checksum by which an outline identifies a key.
func ChecksumOf(key string) uint32 { return crc32.ChecksumIEEE([]byte(key)) }

func checksumsOf(keys map[string][]byte) []uint32 {
	sums := make([]uint32, 0, len(keys))
	for key := range keys {
		sums = append(sums, ChecksumOf(key))
	}
	slices.Sort(sums)
	return sums
}

// OutlineOf returns the outline of a release that has some keys.
func OutlineOf(lineageID lineage.ID, keys map[string][]byte) Outline {
	return Outline{lineageID, slices.Clone(checksumsOf(keys)[:min(len(keys), outlineKeys)])}
}

// IsZero reports whether the copy is not a release, or has no keys.
func (o Outline) IsZero() bool { return len(o.Keys) == 0 }

// AbsentFrom returns the checksums of the outline that belong to none of some keys.
func (o Outline) AbsentFrom(keys map[string][]byte) []uint32 {
	if o.IsZero() {
		return nil
	}
	present := checksumsOf(keys)
	return slices.DeleteFunc(slices.Clone(o.Keys), func(sum uint32) bool {
		_, found := slices.BinarySearch(present, sum)
		return found
	})
}
