package replica

import (
	"errors"
	"fmt"
	"math"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// Tail describes the end of a log.
type Tail struct {
	Index, Term uint64 // index and term of the last entry
	Commit      uint64 // the last entry that the log knows to be committed

	// Memberships are those that were in force when the entries after the durable state of
	// the state machine were written, oldest first.
	Memberships []*pb.ConfState
}

// Replay applies everything in the log of a stopped member to its state machine, also the last
// entries, which may or may not be committed. It starts no replica. Of the options it uses Log
// and Accepted.
func Replay[R any](machine Machine[R], o Options[R]) (_ Tail, err error) {
	applied, _ := machine.Applied()
	members, err := decodeMembers(machine.Configuration())
	if err != nil {
		return Tail{}, err
	}
	o.Log.Applied, o.Log.Configuration = applied, members
	log, err := raftlog.Open(o.Log)
	if err != nil {
		return Tail{}, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	snapshot, err := log.Snapshot()
	if err != nil {
		return Tail{}, fmt.Errorf("this member has never held any data: %w", err)
	}
	hard, _, err := log.InitialState()
	if err != nil {
		return Tail{}, err
	}
	at := snapshot.GetMetadata()
	tail := Tail{Commit: hard.GetCommit(), Memberships: []*pb.ConfState{at.GetConfState()}}
	a := newApplier(machine, o.Accepted, newPending[R](o.ID, log.Incarnation()), Mark{Index: at.GetIndex(), Term: at.GetTerm(), Configuration: at.GetConfState()})
	if at.GetIndex() > applied {
		if err := a.Restore(snapshot); err != nil {
			return tail, err
		}
	}
	last, err := log.LastIndex()
	if err != nil {
		return tail, err
	}
	var entries []*pb.Entry
	if last > at.GetIndex() {
		if entries, err = log.Entries(at.GetIndex()+1, last+1, math.MaxUint64); err != nil {
			return tail, err
		}
	}
	err = applyTail(a, entries, &tail)
	return tail, err
}

// applyTail applies the last entries of a log, and describes them in tail.
func applyTail[R any](a *Applier[R], entries []*pb.Entry, tail *Tail) error {
	for _, e := range entries {
		before := a.at.Configuration
		if _, err := a.Apply([]*pb.Message{{Entries: []*pb.Entry{e}}}, nil); err != nil {
			return err
		}
		if a.at.Configuration != before {
			tail.Memberships = append(tail.Memberships, a.at.Configuration)
		}
	}
	tail.Index, tail.Term = a.at.Index, a.at.Term
	return nil
}
