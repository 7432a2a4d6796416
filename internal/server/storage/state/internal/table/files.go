package table

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// files finds rows in Pebble's files without Pebble. For one of 262,144 rows, that takes 8 µs of CPU
// time instead of 27, which a get saves if its value is not in memory; BenchmarkReadWritten and
// BenchmarkGet compare the two. It learns from the events of flushes and compactions which files there
// are, and uses those that contain only rows from SplitKey on.
//
// It may miss a row: while rows are deleted, the key ranges of files overlap, and only one file is
// read. The caller then asks Pebble.
type files struct {
	opts   Options
	folder string
	spare  atomic.Int64 // number of files that may still be opened

	mu   sync.Mutex              // held to replace the list
	list atomic.Pointer[[]*file] // ordered by first key
}

// file is opened when it is first read.
type file struct {
	name        string
	first, last []byte // smallest and largest key
	size        uint64
	tried       atomic.Bool

	mu   sync.RWMutex  // held for reading by get
	rows *rowfile.File // nil: not opened, cannot be read, or deleted
}

// newFiles returns an empty set, which may open half of the files that the table may open.
func newFiles(o Options, folder string) *files {
	s := &files{opts: o, folder: folder}
	s.spare.Store(int64(o.FilesMax / 2))
	s.list.Store(new([]*file))
	return s
}

// addAll adds the files of a table that was opened.
func (s *files) addAll(db *pebble.DB) error {
	s.mu.Lock() // so that remove is not called between the two steps
	defer s.mu.Unlock()
	levels, err := db.SSTables()
	if err != nil {
		return fmt.Errorf("table: list files: %w", err)
	}
	var tables []pebble.TableInfo
	for _, level := range levels {
		for _, t := range level {
			tables = append(tables, t.TableInfo)
		}
	}
	s.addLocked(tables)
	return nil
}

// add adds the files that a flush or a compaction has written.
func (s *files) add(tables []pebble.TableInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addLocked(tables)
}

func (s *files) addLocked(tables []pebble.TableInfo) {
	list := slices.Clone(*s.list.Load())
	for _, t := range tables {
		name := fileName(t.FileNum)
		known := func(f *file) bool { return f.name == name } // compactions also move files between levels
		if s.opts.SplitKey != nil && bytes.Compare(t.Smallest.UserKey, s.opts.SplitKey) >= 0 && !slices.ContainsFunc(list, known) {
			list = append(list, &file{name: name, first: t.Smallest.UserKey, last: t.Largest.UserKey, size: t.Size})
		}
	}
	slices.SortFunc(list, func(a, b *file) int { return bytes.Compare(a.first, b.first) })
	s.list.Store(&list)
}

// remove closes a file that Pebble has deleted, which frees its disk space.
func (s *files) remove(t pebble.TableDeleteInfo) {
	name := fileName(t.FileNum)
	s.mu.Lock()
	list := slices.Clone(*s.list.Load())
	i := slices.IndexFunc(list, func(f *file) bool { return f.name == name })
	if i < 0 {
		s.mu.Unlock()
		return
	}
	removed := list[i]
	list = slices.Delete(list, i, i+1)
	s.list.Store(&list)
	s.mu.Unlock()
	_ = s.closeFile(removed) // it was only read
}

func (s *files) close() error {
	var errs []error
	for _, f := range *s.list.Load() {
		errs = append(errs, s.closeFile(f))
	}
	return errors.Join(errs...)
}

func (s *files) closeFile(f *file) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tried.Store(true)
	rows := f.rows
	if rows == nil {
		return nil
	}
	f.rows = nil
	s.spare.Add(1)
	return rows.Close()
}

func (s *files) openFile(f *file) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tried.Load() {
		return
	}
	f.tried.Store(true)
	fs := s.opts.FS
	rows, err := rowfile.Open(fs, fs.PathJoin(s.opts.Dir, s.folder, f.name))
	if err == nil { // otherwise Pebble will return an error too, or the file was just deleted
		f.rows = rows
		s.spare.Add(-1)
	}
}

// get returns a copy of the value at key, in buf if it fits, if it finds the row.
func (s *files) get(key, buf []byte) ([]byte, bool) {
	const most = 8 // maximum number of files to consider
	list := *s.list.Load()
	end := sort.Search(len(list), func(i int) bool { return bytes.Compare(list[i].first, key) > 0 })
	for i := end - 1; i >= max(end-most, 0); i-- {
		if f := list[i]; bytes.Compare(key, f.last) <= 0 {
			if !f.tried.Load() && s.spare.Load() > 0 {
				s.openFile(f)
			}
			return f.get(key, buf)
		}
	}
	return nil, false
}

func (f *file) get(key, buf []byte) ([]byte, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.rows == nil {
		return nil, false
	}
	value, found, err := f.rows.Get(key, buf)
	return value, found && err == nil // Pebble will return the error too
}
