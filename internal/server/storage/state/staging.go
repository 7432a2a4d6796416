package state

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Staging returns the snapshots that the state machine has received and not installed.
func (m *Machine) Staging() staging.Area { return &m.staging }

// stagingArea holds the snapshots that have been received from other members and are not installed.
//
// The simple design stores a snapshot in a file, and restores that file once Raft has accepted it. It writes the data
// twice, and the second pass cannot begin before the transfer has ended. So the rows go directly into a new table, a
// stage, while the state machine continues to use the current one. A stage passes through three states:
//
//  1. Open. A snapshotWriter verifies the frames and adds their rows and files. The position row is written last.
//  2. Sealed. The stage is durable and closed, so it needs no memory while Raft decides. Raft may never accept it, and
//     another snapshot may arrive meanwhile, so there can be several.
//  3. Installed. The stage is opened and loaded, and the table's marker is moved to it atomically.
//
// The log records an accepted snapshot between the last two states. After a crash in that interval, Recover recognizes
// the sealed stage by its position row, so no further file is needed to describe it.
type stagingArea struct {
	machine *Machine

	mu struct {
		sync.Mutex
		writers int
		sealed  []sealedStage // by index
	}
}

type sealedStage struct {
	at staging.EntryID
	table.Sealed
}

func (p appliedPosition) entry() staging.EntryID {
	return staging.EntryID{Index: uint64(p.index), Term: uint64(p.term)}
}

func (a *stagingArea) Begin() (staging.Writer, error) {
	w, err := a.machine.newSnapshotWriter()
	if err != nil {
		return nil, fmt.Errorf("state: receive snapshot: %w", err)
	}
	if !a.machine.options.Witness {
		w.files, _ = w.batch.(table.FileBatch)
	}
	a.countWriters(1)
	return stagingWriter{w, a}, nil
}

func (a *stagingArea) countWriters(delta int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.writers += delta
}

func (a *stagingArea) Receiving() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.writers > 0
}

func (a *stagingArea) Staged() (all []staging.EntryID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.mu.sealed {
		all = append(all, s.at)
	}
	return all
}

func (a *stagingArea) add(s sealedStage) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.sealed = append(a.mu.sealed, s)
	slices.SortStableFunc(a.mu.sealed, func(x, y sealedStage) int { return cmp.Compare(x.at.Index, y.at.Index) })
}

// take passes the ownership of the first matching stage to the caller. It returns nil if there is none.
func (a *stagingArea) take(matches func(staging.EntryID) bool) table.Sealed {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, s := range a.mu.sealed {
		if matches(s.at) {
			a.mu.sealed = slices.Delete(a.mu.sealed, i, i+1)
			return s.Sealed
		}
	}
	return nil
}

func (a *stagingArea) Drop(upTo uint64) error {
	for {
		sealed := a.take(func(at staging.EntryID) bool { return at.Index <= upTo })
		if sealed == nil {
			return nil
		}
		if err := sealed.Remove(); err != nil {
			return fmt.Errorf("state: remove snapshot: %w", err)
		}
	}
}

func (a *stagingArea) Install(want staging.EntryID) error {
	m := a.machine
	if m.broken != nil {
		return m.broken
	}
	sealed := a.take(func(at staging.EntryID) bool { return at == want })
	if sealed == nil {
		return staging.ErrNotStaged
	}
	stage, err := sealed.Open(m.View().core.table)
	if err != nil {
		return fmt.Errorf("state: restore: %w", err)
	}
	next, err := m.loadStage(stage)
	if err == nil && uint64(next.Index) != want.Index { // the disk has lost writes since the stage was sealed
		err = fmt.Errorf("the snapshot of entry %d is at entry %d: %w", want.Index, next.Index, errSnapshot)
	}
	if err != nil {
		// The log already depends on this stage. Keep its files, so that the next start can try again.
		return errors.Join(fmt.Errorf("state: restore: %w", err), stage.Close())
	}
	return m.install(stage, next)
}

func (a *stagingArea) Recover() error {
	var at appliedPosition
	wanted := func(rows table.Reader) (bool, error) {
		encoded, found, err := rows.Get(positionKey)
		if err != nil || !found { // without a position, the transfer was incomplete
			return false, err
		}
		at, err = parsePosition(encoded)
		return at.index > a.machine.View().Index, err // an older table is one that was replaced
	}
	return a.machine.onDisk(func(t table.OnDisk) error {
		return t.RecoverStages(wanted, func(s table.Sealed) { a.add(sealedStage{at.entry(), s}) })
	})
}

// stagingWriter is a snapshotWriter whose stage ends in a stagingArea.
type stagingWriter struct {
	*snapshotWriter
	area *stagingArea
}

func (w stagingWriter) Discard() error {
	defer w.area.countWriters(-1)
	return w.discard()
}

func (w stagingWriter) Finish(want staging.EntryID) error {
	defer w.area.countWriters(-1)
	err := w.checkEntry(want)
	if err == nil && slices.Contains(w.area.Staged(), want) {
		return w.discard() // A repeated snapshot has the same rows, and the log may already depend on the first one.
	}
	if err == nil {
		err = w.complete()
	}
	if err != nil {
		return errors.Join(fmt.Errorf("state: receive snapshot: %w", err), w.discard())
	}
	sealed, err := w.stage.Seal()
	if err != nil {
		return fmt.Errorf("state: receive snapshot: %w", err)
	}
	w.area.add(sealedStage{want, sealed})
	return nil
}

// unflushedMax limits the rows that a snapshotWriter leaves in the memtable. A member checks its free space before each
// write, and its margin covers only a few megabytes that have yet to reach the disk.
const unflushedMax = 2 << 20

// snapshotWriter builds a stage from the bytes of a snapshot. It needs memory for one frame.
type snapshotWriter struct {
	snapshotParser
	machine   *Machine
	stage     table.Stage
	batch     table.Batch // nil once the stage is complete
	unflushed int         // bytes committed to the memtable since its last flush

	// positionRow is written last. A crash, or a disk that loses the end of Pebble's manifest, leaves only the first
	// rows, and those must not pass for a complete state.
	positionRow []byte
}

func (m *Machine) newSnapshotWriter() (*snapshotWriter, error) {
	stage, err := m.View().core.table.Stage()
	if err != nil {
		return nil, err
	}
	w := &snapshotWriter{machine: m, stage: stage, batch: stage.BulkBatch()}
	w.snapshotParser = snapshotParser{identity: m.checkIdentity, row: w.set, endFrame: w.commitLarge}
	return w, nil
}

func (w *snapshotWriter) set(key, value []byte) {
	if bytes.Equal(key, positionKey) {
		w.positionRow = bytes.Clone(value)
	} else if !w.machine.options.Witness || isWitnessRow(key) {
		w.batch.Set(key, value)
	}
}

// commitLarge commits the batch if it has many rows for the memtable, or has failed.
func (w *snapshotWriter) commitLarge() error {
	size := w.batch.Bytes()
	if size < frameBytes {
		return nil
	}
	if err := w.batch.Commit(); err != nil {
		return err
	}
	if w.unflushed += size; w.unflushed < unflushedMax {
		return nil
	}
	w.unflushed = 0
	return w.stage.Flush()
}

// checkEntry returns an error unless the snapshot has ended, and is of the given entry.
func (w *snapshotWriter) checkEntry(want staging.EntryID) error {
	if err := w.checkEnded(); err != nil {
		return err
	}
	at, err := parsePosition(w.positionRow)
	if err == nil && at.entry() != want {
		err = fmt.Errorf("it is of entry %d of term %d, not of entry %d of term %d", at.index, at.term, want.Index, want.Term)
	}
	return err
}

// complete commits the last rows.
func (w *snapshotWriter) complete() error {
	if w.files != nil {
		if err := w.files.AdoptFiles(); err != nil { // must precede the position row
			return err
		}
	}
	if member := w.machine.member; member != 0 {
		w.batch.Set(memberKey, memberRow(member))
	}
	if w.positionRow != nil {
		w.batch.Set(positionKey, w.positionRow)
	}
	err := w.batch.Commit()
	w.batch.Close()
	w.batch = nil
	return err
}

func (w *snapshotWriter) discard() error {
	if w.batch != nil {
		w.batch.Close()
	}
	return w.stage.Discard()
}
