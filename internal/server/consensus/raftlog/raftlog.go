// Package raftlog stores what raft must not lose: its entries, its hard state
// (term, vote and commit index), and the mark of the snapshot that replaced older
// entries. On disk it is a wal.Log. The newest entries are also in memory, where
// raft reads them. It never interprets an entry.
//
// Invariants:
//
//	RL1: when Append returns, everything that raft waits for is durable. A new commit index alone is not worth a
//	     sync: it is written with the next entries.
//	RL2: an entry is removed from disk only when the state machine holds it durably, and from memory only when raft
//	     knows that it is applied.
//	RL3: a log that ends before the last entry that was applied or committed does not open, because this member
//	     has acknowledged more than the log contains.
package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Options are the options of a log and the state of the state machine that belongs to it.
type Options struct {
	WAL wal.Options // Head and Verified are set by Open

	// Fresh means that this member has never run. Otherwise an empty log is an
	// error.
	Fresh bool

	// GenesisTerm is set for a fresh member whose state at Applied is a genesis that continues the log of another
	// program. The log then begins after that index and term, instead of after GenesisIndex and term 1.
	GenesisTerm uint64

	Applied       uint64        // last index that the state machine holds durably
	Configuration *pb.ConfState // as of Applied; default: no members
	Committed     uint64        // an entry that the log is known to have contained, or 0

	// Verified is called when the log has passed all checks, before Open changes
	// any file. An error ends Open. Default: none.
	Verified func(Summary) error

	// How many applied entries are kept for followers that are behind. One that
	// needs older entries receives a snapshot. Memory holds at most twice as
	// many.
	KeepEntries int   // default 5000
	KeepBytes   int64 // default 64 MiB

	// KeepOnDisk is the size of files up to which ReleaseOldest removes none. The entries in them can
	// be read, also those that have left memory. Default 0: entries leave the files with memory.
	KeepOnDisk int64

	// Memory for entries that followers need after the snapshot that they receive. If
	// more is written meanwhile, they need another snapshot. Default 512 MiB.
	AwaitedBytes int64
}

// GenesisIndex is the index of the genesis, the state from which a cluster
// starts. It is in no log.
const GenesisIndex = 1

// Errors of Open that an operator has to resolve. Open adds the details.
var (
	ErrLost     = errors.New("this member has lost its log and must not vote under its identity")
	ErrTooShort = errors.New("the log ends before what this member has acknowledged")
	ErrGap      = errors.New("the state is older than the first entry of the log")
	ErrCorrupt  = errors.New("the log contradicts itself")
)

// Mark is the index and term of an entry, and the membership after it.
type Mark struct {
	Index, Term   uint64
	Configuration *pb.ConfState
}

type entryID struct{ index, term uint64 }

type hardState struct{ term, vote, commit uint64 }

// state is the state of a log without its entries.
type state struct {
	hard        hardState
	mark        Mark // the newest snapshot, or the genesis
	incarnation uint64
	last        entryID // the newest entry
}

// entryPosition is the position of an entry in the wal.
type entryPosition struct {
	index    uint64
	position wal.Position
}

// Log is an open log and implements raft.Storage. Append, RecordSynced, ReleaseOldest
// and Close must not be called concurrently. All other methods may be.
type Log struct {
	// Immutable after Open.
	keepEntries    int
	keepBytes      int64
	keepOnDisk     int64
	walOptions     wal.Options
	awaitedBytes   int64
	initialHard    hardState
	initialMembers *pb.ConfState

	// Owned by the goroutine that appends.
	wal           *wal.Log
	state                         // the state including the records being appended
	written       state           // the state excluding them
	hardUnwritten bool            // hard is newer than the last one that was written
	unsynced      bool            // something that raft waits for was written since the last sync
	positions     []entryPosition // sparse index, ascending; changed with mu held, because readBack reads it
	sincePosition int             // bytes of entries since the last position
	records       []wal.Record    // records being appended
	scratch       []byte          // their data
	ends          []int           // end offset of each record in scratch

	mu struct {
		sync.Mutex
		prev       entryID     // the entry before entries[0]
		entries    []*pb.Entry // shared with readers, so elements are never overwritten
		dropped    []digest    // digests of the retained entries up to prev; see drop.go
		bytes      int64       // total size of entries and dropped
		applied    Mark        // the mark that a snapshot taken now would have
		awaited    uint64      // see Await
		replicated uint64      // see Replicated

		// See KeepForAbsent.
		absentAfter uint64 // the highest value that replicated has had
		absentBytes int64
	}

	back struct {
		sync.Mutex
		run *run // the last one that was read
	}
}

var _ raft.Storage = (*Log)(nil)

// Open replays the log, or creates one, and starts a new incarnation: a number
// that no earlier run of this member has used. It is durable when Open returns.
func Open(o Options) (*Log, error) {
	if o.Configuration == nil {
		o.Configuration = &pb.ConfState{}
	}
	l, p, err := load(o, func(l *Log, p replay) error {
		if err := l.checkEnd(o, p); err != nil {
			return err
		}
		if l.mu.prev.index > max(o.Applied, l.mark.Index) {
			return fmt.Errorf("first index %d, applied index %d: %w", l.mu.prev.index+1, o.Applied, ErrGap)
		}
		if o.Verified == nil {
			return nil
		}
		return o.Verified(l.summary())
	})
	if err != nil {
		return nil, err
	}
	if err := l.start(o, p); err != nil {
		return nil, errors.Join(fmt.Errorf("raftlog: open %s: %w", o.WAL.Dir, err), l.wal.Close())
	}
	return l, nil
}

// load replays the log. It changes files only after check has accepted the result.
func load(o Options, check func(*Log, replay) error) (*Log, replay, error) {
	l := &Log{
		keepEntries: cmp.Or(o.KeepEntries, 5000), keepBytes: cmp.Or(o.KeepBytes, 64<<20), keepOnDisk: o.KeepOnDisk, awaitedBytes: cmp.Or(o.AwaitedBytes, 512<<20),
		walOptions: o.WAL, initialMembers: o.Configuration,
	}

	p := replay{log: l, applied: o.Applied}
	w := o.WAL
	w.Head = l.head
	w.Verified = func() error { return check(l, p) }
	var err error
	if l.wal, err = wal.Open(w, p.record); err != nil {
		return nil, p, fmt.Errorf("raftlog: open %s: %w", o.WAL.Dir, err)
	}
	return l, p, nil
}

// checkEnd returns an error if the replayed log lacks entries that it must have contained (RL3).
func (l *Log) checkEnd(o Options, p replay) error {
	appliedEntries := o.Applied > GenesisIndex && o.GenesisTerm == 0
	switch commit := max(l.hard.commit, o.Committed); {
	case !p.hasRecords && (!o.Fresh || appliedEntries):
		return fmt.Errorf("no record in the log, but the state has applied index %d: %w", o.Applied, ErrLost)
	case !p.hasRecords:
	case l.last.index < o.Applied:
		return fmt.Errorf("last index %d, applied index %d: %w", l.last.index, o.Applied, ErrTooShort)
	case l.last.index < commit:
		return fmt.Errorf("last index %d, commit index %d: %w", l.last.index, commit, ErrTooShort)
	}
	return nil
}

// start starts a new incarnation.
func (l *Log) start(o Options, p replay) error {
	if !p.hasRecords {
		l.mark = Mark{Index: o.Applied, Term: cmp.Or(o.GenesisTerm, min(o.Applied, 1)), Configuration: o.Configuration}
		l.last = entryID{l.mark.Index, l.mark.Term}
		l.mu.prev = l.last
		l.hard = hardState{term: l.mark.Term, commit: l.mark.Index}
	}

	l.mu.applied = l.mark
	if o.Applied > l.mark.Index {
		term, err := l.Term(o.Applied)
		if err != nil {
			return fmt.Errorf("term of the applied index %d: %w", o.Applied, err)
		}
		l.mu.applied = Mark{Index: o.Applied, Term: term, Configuration: o.Configuration}
	}
	// An applied entry was committed, even if its commit index was not written
	// before the crash.
	l.hard.commit = max(l.hard.commit, l.mu.applied.Index)
	l.initialHard = l.hard
	l.initialMembers = l.mu.applied.Configuration

	l.incarnation++
	l.reset()
	if !p.hasRecords {
		l.addMark()
		l.addHard()
	}
	l.addIncarnation()
	if err := l.write(); err != nil {
		return err
	}
	return l.wal.Sync()
}

// Incarnation returns the number of this run of the member, counted from 1.
func (l *Log) Incarnation() uint64 { return l.incarnation }

// Append does what raft's storage messages ask for, with one write and at most
// one sync. Their responses may be sent when it returns.
//
// The data of a snapshot must be durable before the call, because its mark
// replaces the entries.
func (l *Log) Append(messages []*pb.Message) error {
	l.reset()
	awaited, promised := false, false // raft waits for a response; the term or the vote has changed
	for _, m := range messages {
		awaited = awaited || len(m.Responses) > 0
		if snapshot := m.GetSnapshot(); !raft.IsEmptySnap(snapshot) {
			meta := snapshot.GetMetadata()
			l.mark = Mark{meta.GetIndex(), meta.GetTerm(), meta.GetConfState()}
			l.last = entryID{l.mark.Index, l.mark.Term}
			l.addMark()
			l.unsynced = true
		}
		if m.Term != nil {
			next := hardState{m.GetTerm(), m.GetVote(), m.GetCommit()}
			promised = promised || next.term != l.hard.term || next.vote != l.hard.vote
			l.hardUnwritten = l.hardUnwritten || next != l.hard
			l.hard = next
		}
		size := 0
		for _, e := range m.Entries {
			size += entryHeader + len(e.Data)
		}
		l.scratch = slices.Grow(l.scratch, size) // append would copy large entries several times
		for _, e := range m.Entries {
			l.addEntry(e)
			l.unsynced = true
		}
	}
	// The hard state follows the entries, so a commit index is never written
	// before its entry.
	if l.hardUnwritten && (promised || len(l.ends) > 0) {
		l.addHard()
		l.unsynced = l.unsynced || promised
	}
	add := l.wal.Append
	if awaited && l.unsynced {
		add, l.unsynced = l.wal.AppendAndSync, false
	}
	if err := l.writeWith(add); err != nil {
		return err
	}
	l.keepInMemory(messages)
	return nil
}

// ForceCommit appends entries and marks the whole log as committed. The term is
// made durable first: otherwise this member could vote for another leader of the
// same term after a crash. It must be called before raft starts.
func (l *Log) ForceCommit(term, self uint64, entries []*pb.Entry) error {
	commit := entries[len(entries)-1].GetIndex()
	message := func(commit uint64, entries []*pb.Entry) []*pb.Message {
		return []*pb.Message{{
			Type: pb.MsgStorageAppend.Enum(),
			Term: proto.Uint64(term), Vote: proto.Uint64(self), Commit: proto.Uint64(commit),
			Entries:   entries,
			Responses: []*pb.Message{{}}, // makes Append sync
		}}
	}
	if err := l.Append(message(l.hard.commit, nil)); err != nil {
		return err
	}
	if err := l.Append(message(commit, entries)); err != nil {
		return err
	}
	l.initialHard = l.hard
	return nil
}

// keepInMemory makes the entries of messages available to raft.
func (l *Log) keepInMemory(messages []*pb.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range messages {
		if snapshot := m.GetSnapshot(); !raft.IsEmptySnap(snapshot) {
			meta := snapshot.GetMetadata()
			l.mu.prev = entryID{meta.GetIndex(), meta.GetTerm()}
			l.mu.entries, l.mu.dropped, l.mu.bytes = nil, nil, 0
			l.mu.applied = Mark{meta.GetIndex(), meta.GetTerm(), meta.GetConfState()}
		}
		if len(m.Entries) == 0 {
			continue
		}
		l.truncateFrom(m.Entries[0].GetIndex())
		for _, e := range m.Entries {
			l.mu.entries = append(l.mu.entries, e)
			l.mu.bytes += entryBytes(e)
		}
	}
}

// truncateFrom removes the entries from index on from memory. l.mu is held.
func (l *Log) truncateFrom(index uint64) {
	must(index > l.mu.prev.index && index <= l.mu.prev.index+uint64(len(l.mu.entries))+1,
		"RL: entries follow each other")
	keep := index - l.mu.prev.index - 1
	if keep == uint64(len(l.mu.entries)) {
		return
	}
	for _, e := range l.mu.entries[keep:] {
		l.mu.bytes -= entryBytes(e)
	}
	// A new array, because readers may hold slices of the old one.
	l.mu.entries = slices.Clone(l.mu.entries[:keep])
}

// Applied reports that raft knows at.Index to be applied. The entries up to it
// may leave memory, and Snapshot returns at.
func (l *Log) Applied(at Mark) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at.Index <= l.mu.applied.Index {
		return
	}
	l.mu.applied = at
	l.trim()
}

// Await reports the last entry that no follower will need. While a follower receives
// a snapshot, the entries after it stay in memory: without them, it would need another
// snapshot as soon as it has this one, and so on for as long as clients write much.
func (l *Log) Await(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.awaited = index
}

// KeepForAbsent sets the size up to which entries stay in memory that some member lacks, even if it is not connected. It is
// at most Options.AwaitedBytes. Without it, a restart of seconds would cost a snapshot, however large that is.
func (l *Log) KeepForAbsent(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.absentBytes = min(bytes, l.awaitedBytes)
}

// lastUnneeded returns the last entry that trim may remove. l.mu is held.
func (l *Log) lastUnneeded() uint64 {
	end := l.mu.applied.Index
	keepAfter := func(index uint64, bytesMax int64) {
		if index >= l.mu.prev.index && l.mu.bytes <= bytesMax {
			end = min(end, index)
		}
	}
	keepAfter(l.mu.awaited, l.awaitedBytes)
	keepAfter(l.mu.absentAfter, l.mu.absentBytes)
	return end
}

// trim removes applied entries from memory when there are twice as many as have
// to be kept. Removing half of them at a time makes the copying cheap for each
// append.
func (l *Log) trim() {
	n, size := len(l.mu.dropped)+len(l.mu.entries), l.mu.bytes
	if n <= 2*l.keepEntries && size <= 2*l.keepBytes {
		return
	}
	end := l.lastUnneeded()
	if end < l.mu.applied.Index && end-l.beforeRetained() < uint64(n/2) {
		return
	}
	exceeds := func() bool { return n > l.keepEntries || size > l.keepBytes }
	for len(l.mu.dropped) > 0 && exceeds() {
		size -= int64(l.mu.dropped[0].bytes)
		l.mu.dropped, n = l.mu.dropped[1:], n-1
	}
	drop := 0
	for drop < len(l.mu.entries) && exceeds() && l.mu.entries[drop].GetIndex() <= end {
		size -= entryBytes(l.mu.entries[drop])
		drop, n = drop+1, n-1
	}
	if drop > 0 {
		l.removeOldest(drop)
	}
	l.mu.bytes = size
}

// ReleaseOldest removes the oldest file if its entries are all durable in the state machine and no longer retained, and
// reports whether it did. The last such entry stays, because the term before the next one must be known.
func (l *Log) ReleaseOldest(durable uint64) (bool, error) {
	second, ok := l.wal.Second()
	if !ok || l.wal.Size() <= l.keepOnDisk {
		return false, nil
	}
	l.mu.Lock()
	i := slices.IndexFunc(l.positions, func(p entryPosition) bool { return p.position >= second })
	if i < 0 || l.positions[i].index > min(durable, l.beforeRetained()) {
		l.mu.Unlock()
		return false, nil
	}
	l.positions = slices.Delete(l.positions, 0, i)
	l.mu.Unlock()
	if err := l.wal.Release(second); err != nil {
		return false, err
	}
	next, ok := l.wal.Second()
	return !ok || next != second, nil // the file stays while the directory is being copied
}

// ReleaseUpTo removes the files that have no entry after needed, regardless of what the options keep for followers.
// Entries in memory stay. The machine must hold needed durably (RL2). It must not be called concurrently with Append.
func (l *Log) ReleaseUpTo(needed uint64) error {
	i, found := slices.BinarySearchFunc(l.positions, needed, func(p entryPosition, index uint64) int {
		return cmp.Compare(p.index, index)
	})
	if !found {
		i--
	}
	if i < 0 {
		return nil
	}
	l.mu.Lock()
	l.positions = slices.Delete(l.positions, 0, i)
	l.mu.Unlock()
	return l.wal.Release(l.positions[0].position)
}

// RecordSynced makes the commit index durable, and records in the log that everything in
// it was synced. The caller of Append calls it when nothing is left to append.
func (l *Log) RecordSynced() error {
	if err := l.syncCommit(); err != nil {
		return err
	}
	return l.wal.Settle()
}

// Close writes the last commit index and closes the files.
func (l *Log) Close() error { return cmp.Or(l.syncCommit(), l.wal.Close()) }

func (l *Log) syncCommit() error {
	l.reset()
	if l.hardUnwritten {
		l.addHard()
	}
	if err := l.write(); err != nil {
		return err
	}
	return l.wal.Sync()
}

// InitialState implements raft.Storage.
func (l *Log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	hs := &pb.HardState{
		Term:   proto.Uint64(l.initialHard.term),
		Vote:   proto.Uint64(l.initialHard.vote),
		Commit: proto.Uint64(l.initialHard.commit),
	}
	return hs, l.initialMembers, nil
}

// Entries returns the entries in [lo, hi) that fit in maxSize bytes, but at least
// one.
func (l *Log) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	l.mu.Lock()
	if lo <= l.mu.prev.index && lo >= l.firstOnDisk() {
		l.mu.Unlock()
		return l.entriesOnDisk(lo, hi, maxSize)
	}
	defer l.mu.Unlock()
	if lo <= l.mu.prev.index {
		return nil, raft.ErrCompacted
	}
	first := l.mu.prev.index + 1
	if hi > first+uint64(len(l.mu.entries)) || lo >= hi {
		return nil, raft.ErrUnavailable
	}
	return limit(l.mu.entries[lo-first:hi-first], maxSize), nil
}

// limit returns the first entries that fit in maxSize bytes, but at least one.
func limit(entries []*pb.Entry, maxSize uint64) []*pb.Entry {
	size := uint64(0)
	for i, e := range entries {
		size += uint64(entryBytes(e))
		if i > 0 && size > maxSize {
			entries = entries[:i]
			break
		}
	}
	return entries[:len(entries):len(entries)]
}

// Term returns the term of the entry at index.
func (l *Log) Term(index uint64) (uint64, error) {
	l.mu.Lock()
	if index < l.mu.prev.index && index+1 >= l.firstOnDisk() {
		l.mu.Unlock()
		return l.termOnDisk(index)
	}
	defer l.mu.Unlock()
	switch {
	case index < l.mu.prev.index:
		return 0, raft.ErrCompacted
	case index == l.mu.prev.index:
		return l.mu.prev.term, nil
	case index > l.mu.prev.index+uint64(len(l.mu.entries)):
		return 0, raft.ErrUnavailable
	}
	return l.mu.entries[index-l.mu.prev.index-1].GetTerm(), nil
}

// LastIndex returns the index of the newest entry.
func (l *Log) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.prev.index + uint64(len(l.mu.entries)), nil
}

// FirstIndex returns the index of the oldest entry that can be read.
func (l *Log) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.firstOnDisk(), nil
}

// Snapshot returns the metadata of a snapshot taken now. It contains no data: the
// transport reads that from the state machine.
func (l *Log) Snapshot() (*pb.Snapshot, error) {
	l.mu.Lock()
	at := l.mu.applied
	l.mu.Unlock()
	if at.Index == 0 {
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index:     proto.Uint64(at.Index),
		Term:      proto.Uint64(at.Term),
		ConfState: proto.Clone(at.Configuration).(*pb.ConfState),
	}}, nil
}

// entryBytes is the size of an entry in a message, approximately.
func entryBytes(e *pb.Entry) int64 { return int64(len(e.Data)) + 24 }

func must(ok bool, invariant string) {
	if !ok {
		panic("raftlog: broken invariant: " + invariant)
	}
}
