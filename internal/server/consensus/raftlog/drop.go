package raftlog

import (
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"
)

// The options retain applied entries for followers that are behind. An entry that every member already has is never
// sent again, so DropReplicated removes it from memory early. The entry still counts as retained: its file stays, from
// which a damaged state machine can be rebuilt, and a digest of it remains in memory.

// digest stands for an entry that DropReplicated has removed.
type digest struct {
	bytes    uint32 // see entryBytes
	checksum uint32 // CRC-32C of the entry's data
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func digestOf(e *pb.Entry) digest {
	return digest{uint32(entryBytes(e)), crc32.Checksum(e.Data, castagnoli)}
}

// Replicated reports the last entry that every member has in its log, or 0 if that is unknown.
func (l *Log) Replicated(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.replicated, l.mu.absentAfter = index, max(l.mu.absentAfter, index)
}

// DropReplicated removes the entries up to an index from memory, as far as they are applied and every member has them.
func (l *Log) DropReplicated(upto uint64) {
	l.mu.Lock()
	prev, entries := l.mu.prev, l.mu.entries
	upto = min(upto, l.mu.replicated, l.mu.applied.Index)
	l.mu.Unlock()
	if upto <= prev.index {
		return
	}

	// This can take milliseconds, for which raft must not wait.
	entries = entries[:upto-prev.index]
	digests := make([]digest, len(entries))
	for i, e := range entries {
		digests[i] = digestOf(e)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.prev == prev { // otherwise trim or a snapshot was faster, and the next call continues
		l.mu.dropped = append(l.mu.dropped, digests...)
		l.removeOldest(len(entries))
	}
}

// DiffersFromDropped reports whether DropReplicated has removed an entry that had the index of e, but other data.
func (l *Log) DiffersFromDropped(e *pb.Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	index, before := e.GetIndex(), l.beforeRetained()
	return before < index && index <= l.mu.prev.index && l.mu.dropped[index-before-1] != digestOf(e)
}

// beforeRetained returns the index before the oldest retained entry. l.mu is held.
func (l *Log) beforeRetained() uint64 { return l.mu.prev.index - uint64(len(l.mu.dropped)) }

// removeOldest removes n entries from memory, at least one. l.mu is held.
func (l *Log) removeOldest(n int) {
	e := l.mu.entries[n-1]
	l.mu.prev = entryID{e.GetIndex(), e.GetTerm()}
	l.mu.entries = append([]*pb.Entry(nil), l.mu.entries[n:]...) // even an empty part would keep the old array
}
