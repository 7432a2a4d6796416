package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Summary describes a log that has been read and verified.
type Summary struct {
	Mark        Mark   // the newest snapshot, or the genesis
	Base        uint64 // the log can continue a state at this index or a later one
	Incarnation uint64 // number of the member's last run
	LastChange  uint64 // the newest membership change in memory; 0: none
}

func (l *Log) summary() Summary {
	s := Summary{Mark: l.mark, Base: max(l.mu.prev.index, l.mark.Index), Incarnation: l.incarnation}
	for _, e := range slices.Backward(l.mu.entries) {
		if e.GetType() != pb.EntryNormal {
			s.LastChange = e.GetIndex()
			break
		}
	}
	return s
}

// Inspect verifies a log without its state machine, and changes nothing. It reads all entries into memory.
func Inspect(o Options) (s Summary, err error) {
	errInspected := errors.New("inspected")
	o.Applied, o.Fresh = 0, false
	_, _, err = load(o, func(l *Log, p replay) error {
		s = l.summary()
		return cmp.Or(l.checkEnd(o, p), errInspected)
	})
	if errors.Is(err, errInspected) {
		err = nil
	}
	return s, err
}

// Rebase prepares a log for a state machine that was copied from another member at an entry, which must
// not be before Summary.Base. It uses up one incarnation.
//
// It does what raft does with a snapshot from the leader. If the log contains the entry, all
// entries stay, because a leader may count on them. Otherwise a mark replaces them: they are
// either part of the copy, or conflict with a committed entry. The term and the vote are kept
// unless the entry is of a later term.
func Rebase(o Options, at Mark) error {
	o.Applied, o.Fresh = 0, false
	contained := false
	l, _, err := load(o, func(l *Log, p replay) error {
		term, err := l.Term(at.Index)
		contained = err == nil && term == at.Term
		if at.Index < l.summary().Base || (!contained && at.Index <= l.hard.commit) {
			return fmt.Errorf("the log cannot continue a state at entry %d of term %d", at.Index, at.Term)
		}
		return l.checkEnd(o, p)
	})
	if err != nil {
		return err
	}
	l.reset()
	if !contained {
		l.mark, l.last = at, entryID{at.Index, at.Term}
		l.addMark()
	}
	if at.Term > l.hard.term {
		l.hard.term, l.hard.vote = at.Term, 0
	}
	l.hard.commit = max(l.hard.commit, at.Index)
	l.addHard()
	l.incarnation++
	l.addIncarnation()
	return cmp.Or(l.write(), l.wal.Close())
}
