// Package staging connects the transport of snapshots to the state machine, so that a member builds its new table while
// the snapshot arrives. Packages peer and state must not import each other, so the types that they share are here.
package staging

import (
	"errors"
	"io"
)

// An EntryID identifies the last log entry that a snapshot contains.
type EntryID struct{ Index, Term uint64 }

// A Writer receives the bytes of one snapshot, in order. Its methods may wait for the disk, and must not be called
// concurrently. The last call must be either Finish or Discard.
type Writer interface {
	io.Writer

	// Finish makes the snapshot durable, provided that it is complete and of this position. After an error, the snapshot
	// is discarded.
	Finish(EntryID) error

	// Discard removes what was written.
	Discard() error
}

// A Transfer is the destination of an outgoing snapshot. Package peer passes one to its Options.WriteSnapshot, and
// state.Snapshot.Write recognizes it.
type Transfer interface {
	io.Writer

	// Files returns a writer for the parts of the same stream that consist of the table's files, which are already
	// compressed. It returns nil if the receiver accepts only rows.
	Files() io.Writer
}

// ErrNotStaged means that an Area has no snapshot of a position.
var ErrNotStaged = errors.New("no such snapshot was received")

// An Area holds the snapshots that a state machine has received and not installed. Each is a complete table beside the
// current one. The methods are safe for concurrent use, except as noted.
type Area interface {
	// Begin starts to receive a snapshot. It may run concurrently with Apply, and so may the Writer.
	Begin() (Writer, error)

	// Staged returns the positions of the finished snapshots, in ascending order.
	Staged() []EntryID

	// Receiving reports whether a Writer is open.
	Receiving() bool

	// Install replaces the state by a finished snapshot. Like Restore, it must not run concurrently with Apply.
	Install(EntryID) error

	// Drop removes the finished snapshots up to an index.
	Drop(upTo uint64) error

	// Recover finds the snapshots that an earlier process has finished, if they are intact and newer than the state. It
	// changes no file, and must precede Activate, which removes all others. An error explains why some tables were
	// skipped, which is normal after a crash.
	Recover() error
}
