package raftlog

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Salvaged is what a damaged log can add to a state machine.
type Salvaged struct {
	Entries []*pb.Entry   // consecutive entries after the applied index
	Genesis *pb.ConfState // the initial members; nil if unknown, or if a snapshot has replaced the genesis
	Commit  uint64        // the last entry that is known to be committed
	Last    uint64        // the last entry that is known to have existed

	// Truncated is set if the log may have continued after Last.
	Truncated bool
}

// Salvage reads the entries after o.Applied from a log that may be damaged, and changes nothing.
// It stops at the first entry that is lost, because later ones depend on its effects.
func Salvage(o Options) (Salvaged, error) {
	s := salvager{base: o.Applied}
	s.Commit = o.Committed
	truncated, err := wal.Salvage(o.WAL, s.record)
	s.Truncated = truncated || s.gap
	s.Last = max(s.Last, s.Commit, s.end())
	return s.Salvaged, err
}

type salvager struct {
	Salvaged
	base uint64
	next wal.Position

	// gap is set if records were lost after the last of Entries was read. They may have replaced
	// entries above certain, the commit index at that time.
	gap     bool
	certain uint64
}

func (s *salvager) end() uint64 { return s.base + uint64(len(s.Entries)) }

// has reports whether an entry is the one that the state machine or Entries have at its index.
func (s *salvager) has(id entryID) bool {
	return id.index <= s.base || (id.index <= s.end() && s.Entries[id.index-s.base-1].GetTerm() == id.term)
}

// endsAt notes that the log ended with an entry at this point.
func (s *salvager) endsAt(id entryID) {
	s.Last = id.index
	if s.gap = !s.has(id); !s.gap {
		s.Entries = s.Entries[:max(id.index, s.base)-s.base]
	}
}

func (s *salvager) record(at wal.Position, r wal.Record) {
	s.gap = s.gap || at != s.next
	s.next = at + 1
	u := func(offset int) uint64 { return binary.LittleEndian.Uint64(r.Data[offset:]) }
	switch {
	case r.Type == recordEntry && len(r.Data) >= entryHeader:
		s.entry(decodeEntry(r.Data))
	case r.Type == recordHard && len(r.Data) == 24:
		s.commit(u(16))
	case r.Type == recordMark && len(r.Data) >= 16:
		s.endsAt(entryID{u(0), u(8)})
		s.mark(r.Data)
	case r.Type == recordHead && len(r.Data) >= headHeader:
		s.endsAt(entryID{u(32), u(40)})
		s.commit(u(16))
		s.mark(r.Data[48:])
	}
}

func (s *salvager) commit(index uint64) {
	s.Commit = max(s.Commit, index)
	if !s.gap {
		s.certain = index
	}
}

func (s *salvager) mark(encoded []byte) {
	if mark, err := decodeMark(encoded); err == nil && mark.Index == GenesisIndex {
		s.Genesis = mark.Configuration
	}
}

func (s *salvager) entry(e *pb.Entry) {
	s.Last = e.GetIndex()
	if e.GetIndex() <= s.base {
		s.Entries, s.gap = nil, false
		return
	}
	// After a gap, the entry before must be the right one: it was committed, or the same leader wrote both.
	before := e.GetIndex() - 1
	follows := func() bool { return before <= s.certain || s.has(entryID{before, e.GetTerm()}) }
	s.gap = before > s.end() || (s.gap && !follows())
	if !s.gap {
		s.Entries = append(s.Entries[:before-s.base], e)
	}
}
