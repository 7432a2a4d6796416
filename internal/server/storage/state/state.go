// Package state stores what a cluster agrees on: keys and their history, leases,
// members and alarms. They are rows of a table, and most of them are in memory
// as well. The package has no clock, no randomness and no goroutines, and knows
// neither the network nor raft: its data is a function of the entries that are
// applied.
//
//	Machine.Apply   changes the data; nothing else does, except Restore (I1, I2)
//	Machine.View    returns the data as of the last entry: one atomic load
//
// S1: the changes of a batch of entries and the applied index are committed as
// one batch of the table (I3). After a crash the table is as it was after some
// entry, and the log has the entries that follow.
// S2: entries are applied in order, each completely. Its commands are applied
// one after the other; a refused command changes nothing.
// S3: whether a command is refused, and what a request returns, depends only on
// the entries. It does not depend on how entries were batched, on restarts, on
// sweeps, or on what is in memory.
//
// Each command has a Kind (command.go), exists from a certain format on
// (format.go), and is applied by one method of batch (see kinds.go).
package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/member"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

type (
	// Revision is a position in the history of the keys. It starts at 1.
	Revision = mvcc.Revision
	// Position is the place of one change in the history.
	Position = mvcc.Position
	// Event is one change of one key.
	Event = mvcc.Event
	// Answer is the result of a range request.
	Answer = mvcc.Response
	// Keys are all keys at one revision, with their earlier versions.
	Keys = mvcc.View
	// Level is what a folder contains.
	Level = mvcc.Level
	// LevelEntry is a key or a folder in it.
	LevelEntry = mvcc.LevelEntry
	// Pair is the value and the metadata of a key.
	Pair = mvcc.Pair
	// Version is a key from one revision until its next version.
	Version = mvcc.Version
	// Difference is a key with its versions at two revisions.
	Difference = mvcc.Difference
	// Span is a range of keys as requests encode it.
	Span = mvcc.Span
	// Member is a member of the cluster.
	Member = member.Member
	// MemberID identifies a member. No id is used twice.
	MemberID = member.ID
	// Lease is the replicated part of a lease. It does not include the time that
	// remains, which only the leader knows.
	Lease = lease.Lease
	// LeaseID identifies a lease; 0 is no lease.
	LeaseID = lease.ID
	// FS is the file system that contains the table.
	FS = table.FS
	// Memory is a table without a disk, for tests and the simulation.
	Memory = table.Memory
	// Canceler is the part of context.Context that this package uses.
	Canceler = table.Canceler

	Index     uint64 // position in the raft log
	Term      uint64 // raft term
	ClusterID uint64
)

// NewMemory returns an empty table without a disk.
func NewMemory() *Memory { return table.NewMemory() }

// Entry is a committed entry of the raft log. An entry without commands only
// advances the applied index. The state machine does not keep the bytes after Apply
// returns.
type Entry struct {
	Index    Index
	Term     Term
	Commands [][]byte // each encoded by Command.Append

	// Configuration is raft's configuration after this entry, encoded, or nil
	// if the entry does not change it. It is stored unless a command of the
	// entry is refused. This package does not decode it.
	Configuration []byte

	// NeedsOutcomes is set if a client of this member waits for the outcomes.
	// Otherwise responses may be left out; the changes are the same (I2).
	NeedsOutcomes bool
}

// Outcome is the result of one command.
type Outcome struct {
	Response proto.Message // nil if refused or not needed; its header contains only the revision
	Refusal  *fault.Fault  // nil if the command was applied
	Revision Revision      // revision of the store after the command
	Index    Index         // index of the command's entry
	Events   []Event       // in order; the command may have used several revisions
	Leases   []LeaseChange // in the order in which they were changed

	Planned Plan // set with the Response to a command of a queue, unless that is a repetition

	// Results of a TreeRequest.
	Change       *TreeChange // nil if refused or not needed
	TreeError    *TreeError  // details if Refusal is fault.TreeRefused
	ExpiredNodes int         // nodes removed at their deadlines

	Recorded bool // the command is the first with its ID, and its repetitions get this outcome
	Recalled bool // the outcome, which may be a refusal, comes from the record of an earlier command

	// Repeated says that an earlier command with the same ID was applied. Response is then the response of that
	// command, or nil if it cannot be reproduced.
	Repeated  bool
	Unchanged bool // the response cannot be reproduced, and that command changed no key
}

// LeaseChange is a lease that a command granted, revoked or checkpointed.
type LeaseChange struct {
	Lease
	New, Gone bool // granted, revoked
}

func must(ok bool, invariant string) {
	if !ok {
		panic("state: broken invariant: " + invariant)
	}
}
