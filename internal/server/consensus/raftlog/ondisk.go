package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// With Options.KeepOnDisk, entries that have left memory can still be read: Entries and
// Term read them back from the files. Memory holds one run of them at a time, of about
// Options.KeepBytes. Such an entry was applied, so no later record replaces it, and a run
// never becomes wrong.

// run is a sequence of entries that were read back.
type run struct {
	prev    entryID // the entry before entries[0]
	entries []*pb.Entry
}

func (r *run) last() uint64 { return r.prev.index + uint64(len(r.entries)) }

// firstOnDisk returns the index of the oldest entry that can be read back. l.mu is held.
func (l *Log) firstOnDisk() uint64 {
	if l.keepOnDisk == 0 || len(l.positions) == 0 {
		return l.mu.prev.index + 1
	}
	return min(l.positions[0].index, l.mu.prev.index) + 1
}

// readBack returns a run that contains the term of the entry at index, and the entry
// after it if that is not in memory.
func (l *Log) readBack(index uint64) (*run, error) {
	l.back.Lock()
	defer l.back.Unlock()

	l.mu.Lock()
	end := l.mu.prev.index // up to here, entries were applied
	i, found := slices.BinarySearchFunc(l.positions, index, func(p entryPosition, index uint64) int {
		return cmp.Compare(p.index, index)
	})
	if !found {
		i--
	}
	if l.keepOnDisk == 0 || i < 0 || index > end {
		l.mu.Unlock()
		return nil, raft.ErrCompacted
	}
	if r := l.back.run; r != nil && r.prev.index <= index && index < max(r.last(), r.prev.index+1) {
		l.mu.Unlock()
		return r, nil
	}
	// The entry at a noted position replaced all later ones that were written before it, and no
	// record after it concerns earlier ones. So a run may end there.
	const ahead = 4096
	next := slices.Clone(l.positions[i:min(i+ahead, len(l.positions))])
	l.mu.Unlock()

	r, size, from := &run{}, int64(0), next[0].position
	next = next[1:]
	var damaged error
	err := wal.Read(l.walOptions, from, func(at wal.Position, record wal.Record) bool {
		for len(next) > 0 && next[0].position <= at {
			if next[0].index > index+1 && size >= l.keepBytes {
				r.entries = r.entries[:min(r.last(), next[0].index-1)-r.prev.index]
				return false
			}
			next = next[1:]
		}
		switch {
		case at == from && record.Type == recordMark:
			var mark Mark
			mark, damaged = decodeMark(record.Data)
			r.prev = entryID{mark.Index, mark.Term}
		case at == from && record.Type == recordHead && len(record.Data) >= headHeader:
			r.prev = lastBefore(record.Data)
		case record.Type != recordEntry:
		case len(record.Data) < entryHeader:
			damaged = ErrCorrupt
		case at == from:
			e := decodeEntry(record.Data)
			r.prev = entryID{e.GetIndex(), e.GetTerm()}
		default:
			e := decodeEntry(record.Data)
			if e.GetIndex() <= r.prev.index || e.GetIndex() > r.last()+1 {
				damaged = fmt.Errorf("entry %d after entry %d: %w", e.GetIndex(), r.last(), ErrCorrupt)
				return false
			}
			r.entries = append(r.entries[:e.GetIndex()-r.prev.index-1], e)
			size += entryBytes(e)
		}
		return damaged == nil
	})
	if err = errors.Join(err, damaged); err != nil {
		return nil, fmt.Errorf("raftlog: read entry %d back: %w", index, err)
	}
	if r.last() > end {
		r.entries = r.entries[:end-r.prev.index]
	}
	outOfRange := index < r.prev.index || index > r.last()
	endsEarly := index < end && index == r.last()
	if outOfRange || endsEarly {
		return nil, raft.ErrCompacted // released in the meantime
	}
	l.back.run = r
	return r, nil
}

// entriesOnDisk is Entries for entries that have left memory.
func (l *Log) entriesOnDisk(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	r, err := l.readBack(lo - 1)
	if err != nil {
		return nil, raft.ErrCompacted // the follower waits for a member that has them
	}
	entries := r.entries[lo-r.prev.index-1:]
	entries = entries[:min(uint64(len(entries)), hi-lo)]
	return limit(entries, maxSize), nil
}

// termOnDisk is Term for an entry that has left memory.
func (l *Log) termOnDisk(index uint64) (uint64, error) {
	r, err := l.readBack(index)
	if err != nil {
		return 0, raft.ErrCompacted
	}
	if index == r.prev.index {
		return r.prev.term, nil
	}
	return r.entries[index-r.prev.index-1].GetTerm(), nil
}
