package table

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// Scrub removes the rows from all files that were deleted or overwritten before its first step. It runs concurrently
// with readers and writers, and changes no row.
//
// Compact is not enough for that. While a snapshot is open, Pebble writes a deleted row into the same file as its
// deletion, and Compact never rewrites a file in the lowest level unless newer rows overlap it. A replaced file also
// stays on disk while an iterator reads it. So a scrub
//
//  1. waits for the snapshots that can read deleted rows, and for the compactions that still respect them;
//  2. compacts the range of each file that has deletions or overwritten rows, until that file is replaced;
//  3. waits until the replaced files, and the folders of replaced tables, are deleted.
//
// Pebble's manifest is not rewritten. It contains the first and last key of each file, but no values, and the keys of
// events are revisions.
type Scrub interface {
	// Step does the next part of the work. It returns ErrClosed if the table was replaced.
	Step(Canceler) (ScrubStatus, error)
}

// diskScrub is not exported, because it refers to Pebble's types. The compiler would otherwise instantiate Pebble's
// generic code again in every package that imports state, which takes a second each time.
type diskScrub struct {
	table *disk
	next  func(Canceler) (Wait, error) // nil: done

	sequence pebble.SeqNum        // no deletion that the scrub covers is newer
	files    []pebble.SSTableInfo // files to be replaced
	done     int                  // number of files compacted in this round
	rounds   int                  // number of completed passes over files
	obsolete []string             // names of files of rows that were not part of the table at the end of step 2
}

// Wait is the reason why a step has made no progress. The caller should pause before the next one.
type Wait int

const (
	NoWait Wait = iota
	ForReaders
	ForCompactions
)

// ScrubStatus is the result of a step.
type ScrubStatus struct {
	Done bool
	Wait Wait

	Files, Rewritten int
}

func (t *disk) Scrub() Scrub {
	s := &diskScrub{table: t}
	s.next = s.begin
	return s
}

func (s *diskScrub) Step(ctx Canceler) (status ScrubStatus, err error) {
	if err := s.table.acquire(); err != nil {
		return status, err
	}
	defer s.table.release()
	if s.next != nil {
		status.Wait, err = s.next(ctx)
	}
	status.Done, status.Files, status.Rewritten = s.next == nil && err == nil, len(s.files), s.done
	return status, err
}

func (s *diskScrub) begin(Canceler) (Wait, error) {
	if err := s.table.Flush(); err != nil {
		return NoWait, err
	}
	tables, err := s.table.tables()
	for _, info := range tables {
		s.sequence = max(s.sequence, info.LargestSeqNum)
	}
	s.next = s.awaitSnapshots
	return NoWait, err
}

func (s *diskScrub) awaitSnapshots(Canceler) (Wait, error) {
	m := s.table.db.Metrics()
	if m.Snapshots.Count > 0 && m.Snapshots.EarliestSeqNum <= s.sequence {
		return ForReaders, nil
	}
	if m.Compact.NumInProgress > 0 {
		return ForCompactions, nil
	}
	tables, err := s.table.tables(pebble.WithProperties())
	s.files = slices.DeleteFunc(tables, func(info pebble.SSTableInfo) bool {
		return s.writtenOnce(info) && info.Properties.NumDeletions == 0 && info.Properties.SnapshotPinnedKeys == 0
	})
	s.next = s.overlap
	return NoWait, err
}

// writtenOnce reports whether a file contains only rows that are never overwritten.
func (s *diskScrub) writtenOnce(info pebble.SSTableInfo) bool {
	return bytes.Compare(info.Smallest.UserKey, []byte{History}) >= 0
}

// overlap writes deletions of unused keys around each file's last key, which forces a compaction to rewrite the file.
func (s *diskScrub) overlap(Canceler) (Wait, error) {
	b := s.table.Batch()
	defer b.Close()
	for _, info := range s.files {
		below, above := s.unusedKeys(info)
		b.Delete(below)
		b.Delete(above)
	}
	if err := b.Commit(); err != nil {
		return NoWait, err
	}
	s.next, s.done = s.compact, 0
	return NoWait, s.table.Flush()
}

// unusedKeys returns two keys that no row has, on either side of the last key of a file.
func (s *diskScrub) unusedKeys(info pebble.SSTableInfo) (below, above []byte) {
	if !s.writtenOnce(info) {
		return []byte{Local - 1}, []byte{History - 1}
	}
	below = make([]byte, revisionKeyBytes)
	copy(below, info.Largest.UserKey)
	return below, binary.BigEndian.AppendUint64([]byte{below[0]}, binary.BigEndian.Uint64(below[1:])+1)
}

// compact compacts the range of one file. That is needed even if the file is gone: its deletions may not have reached
// the level of their rows.
func (s *diskScrub) compact(ctx Canceler) (Wait, error) {
	if s.done == len(s.files) {
		return NoWait, s.endRound()
	}
	info := s.files[s.done]
	from, to := s.unusedKeys(info)
	if bytes.Compare(info.Smallest.UserKey, from) < 0 {
		from = info.Smallest.UserKey
	}
	for range 2 { // Pebble determines the lowest level first, and may move rows below it meanwhile
		if err := s.table.Compact(ctx, from, to); err != nil {
			return NoWait, err
		}
	}
	s.done++
	return NoWait, nil
}

// endRound begins another round for the files that Pebble has only moved, or else lists the obsolete ones.
func (s *diskScrub) endRound() error {
	const roundsMax = 10
	obsolete, live, err := s.list()
	if err != nil {
		return err
	}
	left := slices.DeleteFunc(slices.Clone(s.files), func(info pebble.SSTableInfo) bool {
		return !live[fileName(info.FileNum)]
	})
	switch s.rounds++; {
	case len(left) == 0:
		s.next, s.obsolete = s.awaitRemoval, obsolete
	case s.rounds == roundsMax:
		return fmt.Errorf("table: %s was not rewritten", s.table.path(fileName(left[0].FileNum)))
	default:
		s.next, s.files, s.done = s.overlap, left, 0
	}
	return nil
}

// list returns the names of the files of rows that are part of the table, and of the other ones on disk. Those include
// files that are still being written.
func (s *diskScrub) list() (others []string, live map[string]bool, err error) {
	tables, err := s.table.tables()
	if err != nil {
		return nil, nil, err
	}
	live = make(map[string]bool, len(tables))
	for _, info := range tables {
		live[fileName(info.FileNum)] = true
	}
	names, err := s.table.opts.FS.List(s.table.path(""))
	if err != nil {
		return nil, nil, fmt.Errorf("table: list folder: %w", err)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		number, isHeads := strings.CutSuffix(name, headsSuffix)
		otherFile := !isHeads && !isRowFile(name)
		return otherFile || live[name] || live[number+".sst"]
	}), live, nil
}

func (s *diskScrub) awaitRemoval(Canceler) (Wait, error) {
	t := s.table
	others, _, err := s.list()
	folders, listErr := t.opts.FS.List(t.opts.Dir)
	if err = errors.Join(err, listErr); err != nil {
		return NoWait, err
	}
	s.obsolete = slices.DeleteFunc(s.obsolete, func(name string) bool { return !slices.Contains(others, name) })
	replaced := func(name string) bool { return isFolder(name) && name != t.name }
	if len(s.obsolete) > 0 || slices.ContainsFunc(folders, replaced) {
		return ForReaders, nil
	}
	s.next = nil
	return NoWait, errors.Join(syncDir(t.opts.FS, t.path("")), syncDir(t.opts.FS, t.opts.Dir))
}
