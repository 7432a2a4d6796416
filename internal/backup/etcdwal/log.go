// Package etcdwal reads the write-ahead log of a stopped etcd member of version 3.4 to
// 3.7. It never changes a file.
//
// The log is a sequence of files with consecutive numbers. The checksum of each record
// covers the data of all records before it, in all files, so nothing can be missing
// unnoticed but the end. There a crash may have interrupted a write: the log ends before
// the incomplete record. All other damage is an error that names the file and the offset.
package etcdwal

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/system/fileio"
)

// Log is the log of one member. Its files are locked until Close, so that etcd cannot
// start on them.
type Log struct {
	Member, Cluster uint64

	// Commit is the last entry that is known to be committed. The entries after it were written, but other members need
	// not have them.
	Commit uint64

	// Term is the newest term that the member has seen. It may be above that of the last entry.
	Term uint64

	// Incomplete is set if the log ended with an incomplete record.
	Incomplete bool

	files     []file
	snapshots map[uint64]uint64 // the terms of snapshot records, by index
	lastTerm  uint64            // term of the last element of entries
	first     uint64            // index of entries[0]
	entries   []place
}

// Entry is an entry of the raft log.
type Entry struct {
	Index, Term uint64
	Membership  bool   // Data is a change of the members, and otherwise a request
	Data        []byte // empty if a new leader has written the entry
}

// Damage is the place where the log is damaged.
type Damage struct {
	File   string
	Offset int64
	Reason string
}

func (d *Damage) Error() string {
	return fmt.Sprintf("%s is damaged at byte %d: %s", d.File, d.Offset, d.Reason)
}

// Fence is a name in the directory of the log that etcd takes for its last file. If it is a directory, etcd cannot
// open the log, and exits. This package ignores it.
const Fence = "ffffffffffffffff-ffffffffffffffff.wal"

// ErrInUse means that an etcd server runs on the files.
var ErrInUse = errors.New("an etcd server is using it")

type file struct {
	name     string // for errors
	size     int64
	content  io.ReaderAt
	sequence uint64
}

// place is where an encoded entry is.
type place struct {
	file   int32
	length uint32
	offset int64
	writes bool // see writesKeys
}

// Open reads the log in a directory. progress receives now and then how many bytes of all
// files were read. If it returns an error, Open does, too.
func Open(dir string, progress func(read, total int64) error) (*Log, error) {
	return openLog(dir, true, progress)
}

// Peek is Open without locks, for the log of a running server. It may fail because the log changes meanwhile.
func Peek(dir string, progress func(read, total int64) error) (*Log, error) {
	return openLog(dir, false, progress)
}

func openLog(dir string, lock bool, progress func(read, total int64) error) (_ *Log, err error) {
	l := new(Log)
	defer func() {
		if err != nil {
			l.Close()
		}
	}()
	entries, err := os.ReadDir(dir) // in the order of names, which is that of the log
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	for _, entry := range entries {
		var sequence, first uint64
		if n, _ := fmt.Sscanf(entry.Name(), "%016x-%016x.wal", &sequence, &first); n != 2 || entry.Name() != fmt.Sprintf("%016x-%016x.wal", sequence, first) {
			continue // files in preparation, and those that etcd has set aside
		}
		if entry.Name() == Fence {
			continue
		}
		if err := l.addFile(filepath.Join(dir, entry.Name()), sequence, lock); err != nil {
			return nil, err
		}
	}
	if err := l.read(progress); err != nil {
		return nil, err
	}
	return l, nil
}

func (l *Log) addFile(name string, sequence uint64, lock bool) error {
	f, err := os.Open(name)
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	l.files = append(l.files, file{name: name, content: f, sequence: sequence})
	if lock && errors.Is(fileio.LockShared(f), fileio.ErrLocked) {
		return fmt.Errorf("%s: %w", name, ErrInUse)
	}
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("read the log: %w", err)
	}
	l.files[len(l.files)-1].size = info.Size()
	return nil
}

// Close closes the files.
func (l *Log) Close() {
	for _, f := range l.files {
		if c, ok := f.content.(io.Closer); ok {
			c.Close()
		}
	}
}

// First returns the index of the first entry, or 0 if there is none.
func (l *Log) First() uint64 { return l.first }

// Has reports whether the log contains an entry.
func (l *Log) Has(index uint64) bool { return l.first <= index && index <= l.lastEntry() }

// Last returns the index up to which the log reaches: that of the last entry, or that of a
// later snapshot.
func (l *Log) Last() uint64 { return max(l.lastEntry(), l.Snapshot()) }

// LastTerm returns the term of the entry that Last returns.
func (l *Log) LastTerm() uint64 {
	if index := l.Snapshot(); index > l.lastEntry() {
		return l.snapshots[index]
	}
	return l.lastTerm
}

// TermAt returns the term of an entry, or 0 if the log does not have it.
func (l *Log) TermAt(index uint64) uint64 {
	if index > 0 && l.Has(index) {
		for e := range l.Entries(index-1, index) {
			return e.Term
		}
	}
	return l.snapshots[index]
}

func (l *Log) lastEntry() uint64 {
	if len(l.entries) == 0 {
		return 0
	}
	return l.first + uint64(len(l.entries)) - 1
}

// Snapshot returns the index of the newest snapshot that is committed, or 0. The member's database has applied at least
// the entries up to it, or was to be replaced by one that has.
func (l *Log) Snapshot() uint64 {
	var newest uint64
	for index := range l.snapshots {
		if index <= l.Commit {
			newest = max(newest, index)
		}
	}
	return newest
}

// Entries yields the entries with an index above after, up to last. It ends with an error
// if one of them is missing or cannot be read. The data is valid until the next entry.
func (l *Log) Entries(after, last uint64) iter.Seq2[Entry, error] {
	return l.EntriesBeside(0, after, last)
}

// EntriesBeside is Entries without the puts, deletions and transactions of the v3 API up to the index applied, which a
// database contains. It does not read them, and they are most of a log.
func (l *Log) EntriesBeside(applied, after, last uint64) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if last <= after {
			return
		}
		if after+1 < l.first || last > l.lastEntry() {
			yield(Entry{}, fmt.Errorf("%s has the entries %d to %d, but %d to %d are needed: files are missing",
				filepath.Dir(l.files[0].name), l.first, l.lastEntry(), after+1, last))
			return
		}
		var buffer []byte
		for i, at := range l.entries[after+1-l.first : last+1-l.first] {
			if at.writes && after+1+uint64(i) <= applied {
				continue
			}
			buffer = slices.Grow(buffer[:0], int(at.length))[:at.length]
			f := l.files[at.file]
			if _, err := f.content.ReadAt(buffer, at.offset); err != nil {
				yield(Entry{}, fmt.Errorf("read %s at byte %d: %w", f.name, at.offset, err))
				return
			}
			e, ok := parseEntry(buffer)
			if !ok {
				yield(Entry{}, &Damage{f.name, at.offset, "the entry has changed since it was checked"})
				return
			}
			if !yield(e, nil) {
				return
			}
		}
	}
}
