// Package table stores ordered rows of bytes, on disk with Pebble or in memory for tests. Both
// implementations pass the same tests.
//
// There is no write-ahead log: a committed batch survives a crash only after the next Flush.
// This is enough because the raft log contains everything.
//
// TB1: a batch is committed completely or not at all, also if there is a crash.
// TB2: after a crash the table contains a prefix of the committed batches, with at least those
// that were committed before the last successful Flush began.
// TB3: a snapshot never changes.
package table

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is the file system of a table. Other packages use this name, so only this one imports
// Pebble.
type FS = vfs.FS

// ErrClosed is returned after Close. Readers with an old view also receive it after Restore has
// replaced the table.
var ErrClosed = errors.New("table: closed")

// Reader reads rows. Its methods may be called concurrently.
type Reader interface {
	// Get returns a copy of the value at key, and whether the row exists.
	Get(key []byte) (value []byte, ok bool, err error)

	// ReadWritten is like Get, but faster, for a key from Options.SplitKey on that is written
	// only once. It may also return the row after it was deleted, and may return the value in buf, which may be nil.
	ReadWritten(key, buf []byte) (value []byte, ok bool, err error)

	// Scan calls visit for the rows in [from, to), in order, until it returns
	// false. The bytes are valid until visit returns.
	Scan(from, to []byte, visit func(key, value []byte) bool) error
}

// Table is a set of rows ordered by key.
type Table interface {
	Reader

	// ScanHeads calls visit for the rows from a key on, which must not be below Options.SplitKey, in
	// order, until it returns false. It passes the size of each value, but of its bytes only what
	// Options.Head asks for, or more. So it takes time for each row and not for each byte. It must
	// not run concurrently with writers. The bytes are valid until visit returns.
	ScanHeads(from []byte, visit func(key, head []byte, size int) bool) error

	// Batch returns an empty batch. Several goroutines may commit batches, but each
	// batch may be used by only one.
	Batch() Batch

	// BulkBatch returns a batch that fills a new table faster, and in constant memory. Its rows from
	// Options.SplitKey on must ascend and be above all rows of the table, and Reserve is only for those.
	//
	// They may become visible and durable before Commit, so TB1 and TB2 do not hold: after an error or a crash, the
	// table must be discarded. Bytes does not count them. After an error it returns the highest int, so that the
	// caller commits soon and receives the error. Only one such batch may be open.
	BulkBatch() Batch

	// Snapshot returns a snapshot of the current rows.
	Snapshot() (Snapshot, error)

	// Flush makes all batches durable that were committed before the call.
	Flush() error

	// Compact frees the disk space of rows deleted in [from, to). It may run concurrently
	// with readers and writers. The caller passes a context.Context; package state must
	// not import it, because contexts have deadlines (I2).
	Compact(ctx Canceler, from, to []byte) error

	// DiskBytes returns the size of the table on disk.
	DiskBytes() int64

	// Stage returns an empty table that can replace this one. Several stages may exist, but calls must not be concurrent.
	Stage() (Stage, error)

	// Close closes the table without flushing it. If calls are in progress or snapshots
	// are open, the last of them closes it.
	Close() error
}

// Canceler is the part of context.Context that a table uses.
type Canceler interface {
	Done() <-chan struct{}
	Err() error
}

// Snapshot reads the rows of one moment. It must be closed.
type Snapshot interface {
	Reader
	Close() error
}

// Batch collects changes that are committed together.
type Batch interface {
	// Set stores a copy of value at a copy of key.
	Set(key, value []byte)

	// Reserve adds a row and returns its key and value for the caller to fill in before
	// the next call. This saves a copy.
	Reserve(keyBytes, valueBytes int) (key, value []byte)

	Delete(key []byte)
	DeleteRange(from, to []byte)

	// Bytes returns the approximate size of the batch.
	Bytes() int

	// Commit applies the changes and resets the batch for the next use.
	Commit() error

	// Close releases the batch. Changes that were not committed are lost.
	Close()
}

// Stage is a table that is being built to replace another. After Install it is used like any
// other table.
type Stage interface {
	Table

	// Install makes the stage durable and replaces the old table. The old one remains
	// readable until it is closed. After a crash, one of the two exists completely.
	Install() error

	// Discard deletes a stage that was not installed.
	Discard() error

	// Seal makes the stage durable and closes it, for a later installation. After an error, the stage is discarded.
	Seal() (Sealed, error)
}

// Sealed is a stage that is durable and closed. Only one of its methods may be called.
type Sealed interface {
	// Open returns the stage as a replacement of current, which may be a successor of the table that has created it.
	Open(current Table) (Stage, error)

	// Remove deletes the stage.
	Remove() error
}

// The first byte of a key says what its row contains.
const (
	Local    byte = 0x01 // data of this member alone, which snapshots and checksums do not contain
	Meta     byte = 0x02
	Members  byte = 0x03
	Alarms   byte = 0x04
	Leases   byte = 0x05
	Auth     byte = 0x06
	Timeline byte = 0x07
	Requests byte = 0x08
	History  byte = 0x40 // events: rows that are added in order and never changed; see Options.SplitKey
)
