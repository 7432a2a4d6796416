package raftlog

import (
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Records of the log. All numbers are little-endian.
const (
	// recordEntry: index 8, term 8, type 1, data. It replaces an earlier entry at
	// the same index and all entries after it.
	recordEntry uint8 = 1

	// recordHard: term 8, vote 8, commit 8.
	recordHard uint8 = 2

	// recordMark: index 8, term 8, ConfState. The next entry has index+1.
	recordMark uint8 = 3

	// recordIncarnation: number 8.
	recordIncarnation uint8 = 4

	// recordHead is the first record of each segment. It describes everything
	// before the segment, so that older segments can be removed: term 8, vote 8,
	// commit 8, incarnation 8, index and term of the last entry before the
	// segment 16, index and term of the newest mark 16, its ConfState.
	recordHead uint8 = 5
)

const (
	entryHeader = 17
	headHeader  = 64

	// The positions of entries are remembered this far apart, or less if the entries
	// between them are large.
	positionInterval = 64
	positionBytes    = 256 << 10
)

func (l *Log) reset() {
	l.records, l.scratch, l.ends = l.records[:0], l.scratch[:0], l.ends[:0]
	if cap(l.scratch) > 16<<20 {
		l.scratch = nil
	}
}

// add ends a record whose data were appended to scratch.
func (l *Log) add(kind uint8) {
	l.ends = append(l.ends, len(l.scratch))
	l.records = append(l.records, wal.Record{Type: kind})
}

func (l *Log) addEntry(e *pb.Entry) {
	must(e.GetIndex() <= l.last.index+1 && e.GetIndex() > l.mark.Index, "RL: entries follow each other")
	l.scratch = binary.LittleEndian.AppendUint64(l.scratch, e.GetIndex())
	l.scratch = binary.LittleEndian.AppendUint64(l.scratch, e.GetTerm())
	l.scratch = append(l.scratch, byte(e.GetType()))
	l.scratch = append(l.scratch, e.Data...)
	l.add(recordEntry)
	l.last = entryID{e.GetIndex(), e.GetTerm()}
}

func (l *Log) addHard() {
	l.scratch = appendHard(l.scratch, l.hard)
	l.add(recordHard)
	l.hardUnwritten = false
}

func (l *Log) addMark() {
	l.scratch = appendMark(l.scratch, l.mark)
	l.add(recordMark)
}

func (l *Log) addIncarnation() {
	l.scratch = binary.LittleEndian.AppendUint64(l.scratch, l.incarnation)
	l.add(recordIncarnation)
}

// write writes the collected records and notes the positions of entries.
func (l *Log) write() error { return l.writeWith(l.wal.Append) }

// writeWith is like write, but appends the records by calling add.
func (l *Log) writeWith(add func(...wal.Record) (wal.Position, error)) error {
	start := 0
	for i, end := range l.ends {
		l.records[i].Data = l.scratch[start:end]
		start = end
	}
	position, err := add(l.records...)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, r := range l.records {
		if r.Type == recordMark {
			l.positions = l.positions[:0]
		}
		if r.Type == recordMark || r.Type == recordEntry {
			l.notePosition(binary.LittleEndian.Uint64(r.Data), position+wal.Position(i), len(r.Data))
		}
	}
	l.written = l.state
	return nil
}

// notePosition records the position of a mark or entry of size bytes, unless the last recorded position is close to it.
func (l *Log) notePosition(index uint64, at wal.Position, size int) {
	for n := len(l.positions); n > 0 && l.positions[n-1].index >= index; n-- {
		l.positions, l.sincePosition = l.positions[:n-1], positionBytes // the replacement is noted in its place
	}
	if n := len(l.positions); n == 0 || index >= l.positions[n-1].index+positionInterval || l.sincePosition >= positionBytes {
		l.positions = append(l.positions, entryPosition{index, at})
		l.sincePosition = 0
	}
	l.sincePosition += size
}

// head returns the first record of a new segment.
func (l *Log) head() []wal.Record {
	s := &l.written
	if l.wal == nil {
		s = &l.state // Open has just replayed the log
	}
	if s.incarnation == 0 {
		return nil // the log is new
	}
	b := make([]byte, 0, headHeader+64)
	b = appendHard(b, s.hard)
	b = binary.LittleEndian.AppendUint64(b, s.incarnation)
	b = binary.LittleEndian.AppendUint64(b, s.last.index)
	b = binary.LittleEndian.AppendUint64(b, s.last.term)
	b = appendMark(b, s.mark)
	return []wal.Record{{Type: recordHead, Data: b}}
}

// lastBefore decodes the ID of the last entry before a segment from its head record, which must have at least
// headHeader bytes.
func lastBefore(head []byte) entryID {
	return entryID{binary.LittleEndian.Uint64(head[32:]), binary.LittleEndian.Uint64(head[40:])}
}

func appendHard(b []byte, h hardState) []byte {
	b = binary.LittleEndian.AppendUint64(b, h.term)
	b = binary.LittleEndian.AppendUint64(b, h.vote)
	return binary.LittleEndian.AppendUint64(b, h.commit)
}

func appendMark(b []byte, m Mark) []byte {
	b = binary.LittleEndian.AppendUint64(b, m.Index)
	b = binary.LittleEndian.AppendUint64(b, m.Term)
	b, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(b, m.Configuration)
	must(err == nil, "a membership can be encoded")
	return b
}

// replay restores the state of a log from its records.
type replay struct {
	log        *Log
	applied    uint64 // index that the state machine holds
	hasRecords bool
	anchored   bool // the entry before the next one is known
}

func (p *replay) record(at wal.Position, r wal.Record) error {
	if err := p.apply(at, r); err != nil {
		return fmt.Errorf("raftlog: record %d of type %d: %w", at, r.Type, err)
	}
	p.hasRecords = true
	return nil
}

func (p *replay) apply(at wal.Position, r wal.Record) error {
	l := p.log
	switch r.Type {
	case recordEntry:
		if len(r.Data) < entryHeader {
			return fmt.Errorf("%d bytes: %w", len(r.Data), ErrCorrupt)
		}
		return p.entry(at, r.Data)

	case recordHard:
		if len(r.Data) != 24 {
			return fmt.Errorf("%d bytes: %w", len(r.Data), ErrCorrupt)
		}
		p.setHard(r.Data)

	case recordMark:
		mark, err := decodeMark(r.Data)
		if err != nil {
			return err
		}
		l.mark = mark
		p.restartAfter(entryID{mark.Index, mark.Term})
		l.notePosition(mark.Index, at, len(r.Data))

	case recordIncarnation:
		if len(r.Data) != 8 {
			return fmt.Errorf("%d bytes: %w", len(r.Data), ErrCorrupt)
		}
		l.incarnation = binary.LittleEndian.Uint64(r.Data)

	case recordHead:
		if len(r.Data) < headHeader {
			return fmt.Errorf("%d bytes: %w", len(r.Data), ErrCorrupt)
		}
		mark, err := decodeMark(r.Data[48:])
		if err != nil {
			return err
		}
		last := lastBefore(r.Data)
		switch {
		case !p.anchored:
			p.restartAfter(last)
			l.notePosition(last.index, at, 0)
		case last != l.last:
			return fmt.Errorf("the segment continues entry %d of term %d, the log is at %d of term %d: %w",
				last.index, last.term, l.last.index, l.last.term, ErrCorrupt)
		}
		l.mark = mark
		p.setHard(r.Data)
		l.incarnation = binary.LittleEndian.Uint64(r.Data[24:])

	default:
		return fmt.Errorf("unknown type: %w", ErrCorrupt)
	}
	return nil
}

// setHard sets the hard state. Entries that are committed and applied can leave
// memory, because no later record replaces them.
func (p *replay) setHard(b []byte) {
	l := p.log
	l.hard = hardState{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:]), binary.LittleEndian.Uint64(b[16:])}
	l.mu.applied.Index = min(p.applied, l.hard.commit)
}

// restartAfter makes id the last entry.
func (p *replay) restartAfter(id entryID) {
	l := p.log
	p.anchored = true
	l.last, l.mu.prev = id, id
	l.mu.entries, l.mu.bytes, l.positions = nil, 0, nil
}

func (p *replay) entry(at wal.Position, b []byte) error {
	l := p.log
	id := entryID{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])}
	replacesCommitted := id.index <= l.mark.Index || id.index <= l.hard.commit
	leavesGap := p.anchored && id.index > l.last.index+1
	if replacesCommitted || leavesGap {
		return fmt.Errorf("entry %d behind entry %d, mark %d and commit index %d: %w",
			id.index, l.last.index, l.mark.Index, l.hard.commit, ErrCorrupt)
	}
	if !p.anchored || id.index <= l.mu.prev.index {
		// The entries before it were released. Only its term is still needed.
		p.restartAfter(id)
		l.notePosition(id.index, at, len(b))
		return nil
	}
	e := decodeEntry(b)
	l.truncateFrom(id.index)
	l.mu.entries = append(l.mu.entries, e)
	l.mu.bytes += entryBytes(e)
	l.last = id
	l.notePosition(id.index, at, len(b))
	l.trim()
	return nil
}

// decodeEntry decodes an entry record, which must have at least entryHeader bytes.
func decodeEntry(b []byte) *pb.Entry {
	// One allocation for the entry and the fields that it points to.
	e := &struct {
		pb.Entry
		index, term uint64
		kind        pb.EntryType
	}{
		index: binary.LittleEndian.Uint64(b),
		term:  binary.LittleEndian.Uint64(b[8:]),
		kind:  pb.EntryType(b[16]),
	}
	e.Index, e.Term, e.Type = &e.index, &e.term, &e.kind
	if len(b) > entryHeader {
		e.Data = append([]byte(nil), b[entryHeader:]...)
	}
	return &e.Entry
}

func decodeMark(b []byte) (Mark, error) {
	if len(b) < 16 {
		return Mark{}, fmt.Errorf("a mark of %d bytes: %w", len(b), ErrCorrupt)
	}
	m := Mark{
		Index:         binary.LittleEndian.Uint64(b),
		Term:          binary.LittleEndian.Uint64(b[8:]),
		Configuration: &pb.ConfState{},
	}
	if err := proto.Unmarshal(b[16:], m.Configuration); err != nil {
		return Mark{}, fmt.Errorf("the membership of a mark: %w: %w", err, ErrCorrupt)
	}
	return m, nil
}
