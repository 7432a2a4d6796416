package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/confchange"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// Entry is a committed entry of the log.
type Entry struct {
	Index, Term uint64
	Commands    [][]byte // valid until Apply returns

	// Configuration is the encoded raftpb.ConfState after this entry, or nil if the
	// entry does not change the membership. Such an entry has one command, or none
	// if raft has left a joint configuration by itself. If the command is not
	// Accepted, the membership does not change.
	Configuration []byte

	// NeedsResults reports whether a caller on this member waits for the results.
	NeedsResults bool
}

// Mark is the index and term of an entry, and the membership after it.
type Mark = raftlog.Mark

// Machine is the state machine to which the log is applied. Its methods are
// called by one goroutine.
type Machine[R any] interface {
	// Apply applies the entries that follow the last applied one, and returns one
	// result for each command, in order. It may stop after any entry but must
	// apply at least one; the rest is passed again. The index of the last applied
	// entry and the newest Configuration must be stored atomically with the
	// changes. After an error the member stops.
	Apply(entries []Entry) ([]R, error)

	// Applied returns the index of the last applied entry, and of the last one
	// whose changes survive a power loss. They are equal when a member starts. 0
	// means that the state machine waits for a snapshot, 1 that it holds the genesis.
	Applied() (applied, durable uint64)

	// Configuration returns the encoded membership as of Applied.
	Configuration() []byte

	// Restore replaces the state by the snapshot at m, durably. The snapshot's data
	// must be kept until it returns: after a crash Restore is called again.
	Restore(m Mark) error
}

// Applier applies committed entries to a state machine and passes the results to the
// callers. It is not safe for concurrent use.
//
// Invariants:
//
//	A1: each committed entry is applied once, in order, including empty ones and
//	    those whose commands are refused.
//	A2: the membership is a function of the log: it is the same on every member at
//	    the same index.
type Applier[R any] struct {
	// Immutable after newApplier.
	machine  Machine[R]
	accepted func(R) bool
	pending  *pending[R]
	latency  *latency.Recorder // may be nil

	at Mark // the last entry applied

	// Entries that are ready for the state machine.
	entries  []Entry
	batches  []*batch[R] // parallel to entries; an element is nil if no caller waits
	commands [][]byte
	size     int // total size of the entries' data, in bytes
}

// applyBytesMax bounds the commands given to the state machine in one call. More would make the memtable of a small store grow.
const applyBytesMax = 1 << 20

func newApplier[R any](machine Machine[R], accepted func(R) bool, pending *pending[R], at Mark) *Applier[R] {
	if accepted == nil {
		accepted = func(R) bool { return true }
	}
	return &Applier[R]{machine: machine, accepted: accepted, pending: pending, at: at}
}

// Applied describes a message from raft whose entries are applied.
type Applied struct {
	Message *pb.Message
	Changes []Change
	At      Mark // the last entry of the message
}

// Apply applies the entries of messages, in as few calls of the state machine as
// possible, and appends an Applied for each message to done.
func (a *Applier[R]) Apply(messages []*pb.Message, done []Applied) ([]Applied, error) {
	done, err := a.apply(messages, done)
	if err != nil {
		// Some of these commands may be applied when the member starts again.
		for _, b := range a.batches {
			if b != nil {
				b.fail(a.pending, fault.Stopped)
			}
		}
		a.batches = nil
	}
	return done, err
}

func (a *Applier[R]) apply(messages []*pb.Message, done []Applied) ([]Applied, error) {
	first := len(done)
	for _, m := range messages {
		var changes []Change
		for _, e := range m.Entries {
			if e.GetIndex() != a.next() {
				panic(fmt.Sprintf("replica: broken invariant: A1: entry %d comes after %d", e.GetIndex(), a.next()-1))
			}
			change := a.add(e)
			if change == nil && a.size < applyBytesMax {
				continue
			}
			// The state machine decides whether the membership changes, and the entries
			// after a change depend on that, so it has to answer first.
			accepted, err := a.flush()
			if err != nil {
				return done, err
			}
			if change != nil && accepted {
				a.at.Configuration = change.members
				changes = append(changes, Change{e.GetIndex(), change.change})
			}
		}
		done = append(done, Applied{Message: m, Changes: changes, At: a.at})
	}
	if _, err := a.flush(); err != nil {
		return done, err
	}
	for i := range done[first:] {
		at := &done[first+i].At
		e := done[first+i].Message.Entries
		at.Index, at.Term = e[len(e)-1].GetIndex(), e[len(e)-1].GetTerm()
	}
	return done, nil
}

func (a *Applier[R]) next() uint64 { return a.at.Index + uint64(len(a.entries)) + 1 }

// memberChange is a valid membership change and its result.
type memberChange struct {
	change  *pb.ConfChangeV2
	members *pb.ConfState
}

// add prepares an entry for the state machine. It returns the membership change that
// the entry contains, which the state machine may still refuse.
//
// An entry that cannot be decoded changes nothing, on every member. No version
// proposes one, but a faulty member may.
func (a *Applier[R]) add(e *pb.Entry) *memberChange {
	entry := Entry{Index: e.GetIndex(), Term: e.GetTerm()}
	var change *memberChange
	var waiting *batch[R]
	start := len(a.commands)
	id, commands, cc, err := decodeEntry(e, a.commands)
	if err == nil {
		a.commands = commands
		entry.Commands = commands[start:len(commands):len(commands)]
		waiting = a.pending.take(id, entry.Commands)
	}
	if waiting != nil {
		a.latency.Proposed(entry.Index, waiting.queued, waiting.proposed)
	}
	if err == nil && cc != nil {
		members, err := changeMembers(a.at.Configuration, cc)
		if err == nil {
			change = &memberChange{cc, members}
			entry.Configuration = encodeMembers(members)
		} else {
			// No member can make this change, so the command that would record it
			// is not applied either.
			entry.Commands = nil
			if waiting != nil {
				waiting.fail(a.pending, fmt.Errorf("replica: membership change: %w", err))
				waiting = nil
			}
		}
	}
	entry.NeedsResults = waiting != nil
	a.entries = append(a.entries, entry)
	a.batches = append(a.batches, waiting)
	a.size += len(e.Data)
	return change
}

// flush applies the prepared entries and passes the results to the callers. It
// reports whether all commands of the last entry were accepted.
func (a *Applier[R]) flush() (accepted bool, err error) {
	if len(a.entries) == 0 {
		return true, nil
	}
	last := a.entries[len(a.entries)-1]
	var results []R
	for done := 0; done < len(a.entries); {
		var err error
		if results, err = a.machine.Apply(a.entries[done:]); err != nil {
			return false, fmt.Errorf("replica: apply entries %d to %d: %w", a.entries[done].Index, last.Index, err)
		}
		applied, _ := a.machine.Applied()
		must(applied >= a.entries[done].Index, "A1: the machine makes progress")
		rest := results
		for ; done < len(a.entries) && a.entries[done].Index <= applied; done++ {
			n := len(a.entries[done].Commands)
			must(n <= len(rest), "A1: one result for each command")
			if b := a.batches[done]; b != nil {
				b.finish(a.pending, rest[:n])
				a.batches[done] = nil
			}
			rest = rest[n:]
		}
		must(len(rest) == 0, "A1: one result for each command")
	}

	a.at.Index, a.at.Term = last.Index, last.Term
	refused := slices.ContainsFunc(results[len(results)-len(last.Commands):], func(r R) bool { return !a.accepted(r) })
	accepted = !refused

	clear(a.entries)
	clear(a.batches)
	clear(a.commands)
	a.entries, a.batches, a.commands, a.size = a.entries[:0], a.batches[:0], a.commands[:0], 0
	return accepted, nil
}

// Restore restores a snapshot.
func (a *Applier[R]) Restore(m *pb.Snapshot) error {
	meta := m.GetMetadata()
	at := Mark{Index: meta.GetIndex(), Term: meta.GetTerm(), Configuration: meta.GetConfState()}
	if err := a.machine.Restore(at); err != nil {
		return fmt.Errorf("replica: restore the snapshot at %d: %w", at.Index, err)
	}
	if applied, durable := a.machine.Applied(); applied != at.Index || durable != at.Index {
		return fmt.Errorf("replica: restore the snapshot at %d: the state is at %d, durable up to %d", at.Index, applied, durable)
	}
	a.at = at
	return nil
}

func decodeChange(e *pb.Entry) (*pb.ConfChangeV2, error) {
	if e.GetType() == pb.EntryConfChange {
		var old pb.ConfChange
		if err := proto.Unmarshal(e.Data, &old); err != nil {
			return nil, err
		}
		return old.AsV2(), nil
	}
	change := &pb.ConfChangeV2{}
	return change, proto.Unmarshal(e.Data, change)
}

// removes reports whether a membership change removes a member.
func removes(change *pb.ConfChangeV2, id uint64) bool {
	return slices.ContainsFunc(change.Changes, func(c *pb.ConfChangeSingle) bool {
		return c.GetType() == pb.ConfChangeRemoveNode && c.GetNodeId() == id
	})
}

// changeMembers returns the membership after a change. It fails if the change is
// invalid, for example because no voter would be left.
func changeMembers(from *pb.ConfState, change *pb.ConfChangeV2) (*pb.ConfState, error) {
	c := confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0)}
	config, progress, err := confchange.Restore(c, from)
	if err != nil {
		return nil, err
	}
	c.Tracker.Config, c.Tracker.Progress = config, progress
	if change.LeaveJoint() {
		config, _, err = c.LeaveJoint()
	} else if autoLeave, joint := change.EnterJoint(); joint {
		config, _, err = c.EnterJoint(autoLeave, change.Changes...)
	} else {
		config, _, err = c.Simple(change.Changes...)
	}
	if err != nil {
		return nil, err
	}
	c.Tracker.Config = config
	return c.Tracker.ConfState(), nil
}

func encodeMembers(members *pb.ConfState) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(members)
	must(err == nil, "a membership can be encoded")
	return b
}

func decodeMembers(b []byte) (*pb.ConfState, error) {
	members := &pb.ConfState{}
	if err := proto.Unmarshal(b, members); err != nil {
		return nil, fmt.Errorf("replica: the stored membership: %w", err)
	}
	return members, nil
}

func must(ok bool, invariant string) {
	if !ok {
		panic("replica: broken invariant: " + invariant)
	}
}
