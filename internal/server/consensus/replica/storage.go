package replica

import (
	"encoding/binary"
	"errors"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// This file handles logs whose state machine is damaged, and logs that are damaged themselves.

// LogSummary describes a log that has been read and verified.
type LogSummary = raftlog.Summary

// ErrLogGap means that the log is intact, but does not reach back to the state of the state machine.
var ErrLogGap = raftlog.ErrGap

// LogDamaged reports whether an error of Open means that the log has lost something.
func LogDamaged(err error) bool {
	return errors.As(err, new(*wal.Corruption)) || errors.As(err, new(*wal.IdentityError)) ||
		errors.Is(err, raftlog.ErrLost) || errors.Is(err, raftlog.ErrTooShort) || errors.Is(err, raftlog.ErrCorrupt)
}

// RecordedCommit returns the index in the commit file of a log, or 0. An entry is synced before it
// is applied, so the log must reach that index: it is a value for LogOptions.Committed.
func RecordedCommit(o wal.Options) uint64 {
	f := newCommitFile(o)
	if o.UnsafeNoSync || !f.load() {
		return 0
	}
	return binary.LittleEndian.Uint64(f.data[:])
}

// InspectLog verifies a log without its state machine, and changes nothing.
func InspectLog(o LogOptions) (LogSummary, error) { return raftlog.Inspect(o) }

// RebaseLog prepares a log for a state machine that was copied from another member at an entry, which
// must not be before LogSummary.Base. Everything that the member has promised stays in the log.
func RebaseLog(o LogOptions, index, term uint64, configuration []byte) error {
	members, err := decodeMembers(configuration)
	if err != nil {
		return err
	}
	return raftlog.Rebase(o, Mark{Index: index, Term: term, Configuration: members})
}

// SalvagedLog is what a damaged log can add to a state machine.
type SalvagedLog = raftlog.Salvaged

// SalvageLog reads the entries after o.Applied from a log that may be damaged, and changes nothing.
func SalvageLog(o LogOptions) (SalvagedLog, error) { return raftlog.Salvage(o) }

// ReplaySalvaged is Replay for salvaged entries. term is that of the last entry in the state machine.
func ReplaySalvaged[R any](machine Machine[R], term uint64, log SalvagedLog, accepted func(R) bool) (Tail, error) {
	applied, _ := machine.Applied()
	members, err := decodeMembers(machine.Configuration())
	if err != nil {
		return Tail{}, err
	}
	a := newApplier(machine, accepted, newPending[R](0, 0), Mark{Index: applied, Term: term, Configuration: members})
	tail := Tail{Memberships: []*pb.ConfState{members}}
	err = applyTail(a, log.Entries, &tail)
	tail.Commit = min(max(log.Commit, applied), tail.Index)
	return tail, err
}
