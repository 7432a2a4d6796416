package state

import "math/bits"

// IndexChecksum is the checksum of the state after the entry at Index. Members
// compare these to find out whether their states are equal.
type IndexChecksum struct {
	Index    Index
	Checksum uint64
}

// recentChecksums contains, for each k, the checksum at the newest index that is
// divisible by 2^k but not by 2^(k+1).
//
// Two members that compare their states are rarely at the same index, and remembering
// every checksum would take too much memory. This selection always has a common index:
// among n consecutive indexes at most one is divisible by a power of two that is n or
// more, so members that are n entries apart share an index that is less than 8n back.
//
// It is not stored, and starts empty after a restart and after a snapshot.
type recentChecksums [32]IndexChecksum

func (r *recentChecksums) add(c IndexChecksum) {
	r[min(bits.TrailingZeros64(uint64(c.Index)), len(r)-1)] = c
}

// Checksums returns the checksums at Index and at some indexes before it.
func (v *View) Checksums() []IndexChecksum {
	all := []IndexChecksum{{v.Index, v.Checksum}}
	for _, c := range v.checksums {
		if c.Index != 0 && c.Index != v.Index {
			all = append(all, c)
		}
	}
	return all
}
