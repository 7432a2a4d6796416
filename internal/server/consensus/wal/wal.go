// Package wal is a write-ahead log: an append-only sequence of records in
// segment files. After a power loss it returns every record that was synced. A
// record is a type and some bytes; the package knows nothing of raft.
//
//	W1: after Sync returned nil, every record appended before is returned by the
//	    next Open, in order, or Open fails.
//	W2: a batch is returned whole or not at all, and never without its
//	    predecessors.
//	W3: Open truncates the log only where the files show no sign that the removed
//	    bytes were synced. Any other damage is a Corruption, and no segment is
//	    changed.
//	W4: after a failed write or sync the log does nothing more. A sync is never
//	    retried: the kernel may have dropped the data and would report success.
//	W5: a segment gets its name only when everything that its header claims is
//	    durable, and synced bytes are never overwritten.
//	W6: record type 0 is never written; Append panics on it.
//
// All methods of a Log are called by one goroutine, except Size. FORMAT.md
// defines the files.
package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// MaxBatchBytes bounds the encoded records of one Append.
const MaxBatchBytes = 1 << 30

const (
	sparesMax = 2        // released segments kept for reuse
	bufferMax = 16 << 20 // a larger buffer is released after its batch
)

// Position numbers the records of a log, from 1 and without gaps. The position
// of a synced record is never reused.
type Position uint64

// Record is one record of the log. Type 0 is reserved.
type Record struct {
	Type uint8
	Data []byte
}

// Options of a Log. Only Dir is required.
type Options struct {
	FS           vfs.FS   // default vfs.Default
	Dir          string   // created if missing; its parent must be durable
	Identity     [16]byte // identifies the owner in every segment; Open refuses other owners' segments
	SegmentBytes int64    // default 64 MiB, rounded up to whole pages; a larger batch gets a larger segment

	// Floor is a position that the caller knows to be synced, or 0. Open fails
	// if the log ends before it: a log cannot detect by itself that its last
	// records are missing.
	Floor Position

	// FloorFile is a file, preferably outside Dir, in which the log keeps its own
	// floor. It is written when a segment is created or grows, and by
	// Settle. Default: none.
	FloorFile string

	// Verified is called by Open after the replay, before the first change to
	// any file. An error ends Open. Default: none.
	Verified func() error

	// Keep suspends Release while it returns true, except for the segments
	// before a Cut. Default: none.
	Keep func() bool

	// UnsafeNoSync makes Sync return without waiting for the disk. Appended
	// records then survive the process but not a power loss. Segments are still
	// created and sealed with syncs, so that their headers remain true.
	UnsafeNoSync bool

	// DiskThread lets AppendAndSync make its system calls in a thread of its own, where
	// the system supports that. These calls use the descriptor of a file, so FS must
	// return files of the operating system, and cannot observe them.
	DiskThread bool

	// Head returns records to write at the start of each new segment, so that
	// older segments can be released. Open calls it after the replay, and
	// Append when it starts a segment. It must describe only records that were
	// replayed or appended before. Default: none.
	Head func() []Record

	// Salt returns a random number for each segment. It distinguishes the
	// segment's frames from any bytes that clients may have stored. Default:
	// from crypto/rand.
	Salt func() uint64

	Metrics *metric.Registry // default: not exported
}

// Log is an open log.
type Log struct {
	// Immutable after Open.
	o      Options
	lock   io.Closer
	dir    vfs.File
	thread *diskThread // nil: the goroutine that appends makes all system calls

	metrics metrics

	// Owned by the goroutine that appends.
	segments  []segment // oldest first, without the last
	spares    []segment // released, kept for reuse
	last      *writer   // appends to the last segment
	buf       []byte
	zeros     []byte
	floor     floor    // as read or written last
	floorFile vfs.File // nil before the first write
	err       error    // the first failure; no operation is possible after it

	recycleFrom uint64 // segments with lower numbers do not become spares; see Cut

	size atomic.Int64
}

type segment struct {
	number uint64
	first  Position
	size   int64
}

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = 64 << 20
	}
	o.SegmentBytes = (o.SegmentBytes + pageBytes - 1) &^ (pageBytes - 1)
	if o.Head == nil {
		o.Head = func() []Record { return nil }
	}
	if o.Salt == nil {
		o.Salt = func() uint64 {
			var b [8]byte
			rand.Read(b[:]) // never fails
			return binary.LittleEndian.Uint64(b[:])
		}
	}
	return o
}

// Append writes the records as one batch and returns the position of the first.
// After a crash, the next Open returns all of them or none; after Sync, all.
// Append copies the records.
func (l *Log) Append(records ...Record) (Position, error) { return l.append(records, l.write) }

// AppendAndSync is Append followed by Sync. With Options.DiskThread, it takes less CPU time than the two.
func (l *Log) AppendAndSync(records ...Record) (Position, error) {
	if len(records) == 0 {
		return l.last.next, l.Sync()
	}
	return l.append(records, l.writeAndSync)
}

// append encodes records as a frame in l.buf, and calls write.
func (l *Log) append(records []Record, write func() error) (Position, error) {
	if l.err != nil {
		return 0, l.err
	}
	if len(records) == 0 {
		return l.last.next, nil
	}
	payload := payloadBytes(records)
	if payload > MaxBatchBytes {
		return 0, fmt.Errorf("wal: a batch of %d bytes exceeds the limit of %d", payload, MaxBatchBytes)
	}

	fits := l.last.end+frameBytes(payload)+frameHeaderBytes <= l.o.SegmentBytes
	if !fits && l.last.end > l.last.started {
		if err := l.roll(); err != nil {
			return 0, l.fail(err)
		}
	}

	first := l.last.next
	l.buf = slices.Grow(l.buf[:0], int(frameBytes(payload))+pageBytes) // append would copy a large batch several times
	l.buf = appendRecords(reserve(l.buf), records)
	l.buf = l.last.frame(l.buf, 0, kindBatch, len(records))
	if err := write(); err != nil {
		return 0, l.fail(err)
	}
	if cap(l.buf) > bufferMax {
		l.buf = nil
	}
	return first, nil
}

// Sync returns nil when everything appended so far is durable.
func (l *Log) Sync() error {
	if l.err != nil {
		return l.err
	}
	if l.last.synced == l.last.end || l.o.UnsafeNoSync {
		return nil
	}
	began := time.Now()
	if err := l.last.sync(); err != nil {
		return l.fail(err)
	}
	l.metrics.syncSeconds.Observe(time.Since(began).Seconds())
	if l.last.filled != l.floor.size {
		if err := l.writeFloor(false); err != nil {
			return l.fail(err)
		}
	}
	return nil
}

// Settle syncs, and records in the log that it did, which takes a second sync.
// Without that record, damage to the last batch looks like a batch that was
// never synced; normally the next batch contains it. Call Settle when the log
// is idle. It does nothing if the log is settled.
func (l *Log) Settle() error {
	if err := l.Sync(); err != nil {
		return err
	}
	if l.last.settled == l.last.end || l.o.UnsafeNoSync {
		return nil
	}
	l.buf = l.last.frame(reserve(l.buf[:0]), 0, kindMark, 0)
	if err := l.write(); err != nil {
		return l.fail(err)
	}
	if err := l.last.sync(); err != nil {
		return l.fail(err)
	}
	l.last.settled = l.last.end
	if err := l.writeFloor(true); err != nil {
		return l.fail(err)
	}
	return nil
}

// Release removes the segments that hold only records before the position,
// oldest first, but never the last segment.
func (l *Log) Release(before Position) error {
	if l.err != nil {
		return l.err
	}
	for len(l.segments) > 0 && l.firstAfterOldest() <= before {
		if l.keepsOldest() {
			return nil
		}
		// The records that make the old ones obsolete may not be synced yet.
		if err := l.last.sync(); err != nil {
			return l.fail(err)
		}
		if l.keepsOldest() { // a copy may have begun during the sync
			return nil
		}
		if err := l.releaseOldest(); err != nil {
			return l.fail(err)
		}
	}
	return nil
}

func (l *Log) keepsOldest() bool {
	return l.o.Keep != nil && l.segments[0].number >= l.recycleFrom && l.o.Keep()
}

func (l *Log) firstAfterOldest() Position {
	if len(l.segments) > 1 {
		return l.segments[1].first
	}
	return l.last.first
}

func (l *Log) releaseOldest() error {
	old := l.segments[0]
	name := l.path(old.number, segmentSuffix)
	if len(l.spares) < sparesMax && old.size <= l.o.SegmentBytes && old.number >= l.recycleFrom {
		if err := l.o.FS.Rename(name, l.path(old.number, spareSuffix)); err != nil {
			return fmt.Errorf("wal: put segment %d aside: %w", old.number, err)
		}
		l.spares = append(l.spares, old)
	} else {
		if err := l.o.FS.Remove(name); err != nil {
			return fmt.Errorf("wal: remove segment %d: %w", old.number, err)
		}
		l.size.Add(-old.size)
	}
	// Sync after each segment: if a crash undid the removal of this one but not
	// that of a later one, the gap would look like a lost segment. And a spare
	// must not be written while its old name can return.
	if err := l.dir.Sync(); err != nil {
		return fmt.Errorf("wal: sync directory after releasing segment %d: %w", old.number, err)
	}
	l.segments = l.segments[1:]
	return nil
}

// Size returns the size of all files of the log. It is safe for concurrent use.
func (l *Log) Size() int64 { return l.size.Load() }

// Close settles and closes the log. It returns the failure that stopped the log
// before, if any. All later calls fail.
func (l *Log) Close() error {
	if l.err == errClosed {
		return errClosed
	}
	err := l.Settle()
	if e := l.closeFiles(); err == nil && e != nil {
		err = fmt.Errorf("wal: close: %w", e)
	}
	l.err = errClosed
	return err
}

func (l *Log) closeFiles() error {
	l.thread.stop()
	var errs []error
	if l.last != nil {
		errs = append(errs, l.last.file.Close())
	}
	if l.floorFile != nil {
		errs = append(errs, l.floorFile.Close())
	}
	if l.dir != nil {
		errs = append(errs, l.dir.Close())
	}
	if l.lock != nil {
		errs = append(errs, l.lock.Close())
	}
	return errors.Join(errs...)
}

var errClosed = fmt.Errorf("wal: %w", os.ErrClosed)

// fail makes err the result of every later call.
func (l *Log) fail(err error) error {
	l.err = err
	return err
}
