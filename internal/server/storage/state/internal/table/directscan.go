package table

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// directBytes is the size from which a scan is worth listing the files, and a file is worth opening.
const directBytes = 256 << 10

// Scan reads files directly once it has passed directBytes. Pebble's iterators allocate every block and add it to
// the cache, which evicts useful blocks. For 100,000 rows they take 44 ms of CPU time instead of 17 (BenchmarkScan).
//
// Rows from SplitKey on are added in order and never changed. So a file has exactly the snapshot's rows in its key
// range if:
//
//   - no memtable contains a deletion of such rows,
//   - no other file overlaps it,
//   - it contains no deletions, and
//   - the snapshot contains its last row.
//
// Pebble reads everything else. It also takes over if a file cannot be read, unless that file is known to be damaged.
func (s *diskSnapshot) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	return s.ScanFiles(from, to, visit, nil)
}

func (s *diskSnapshot) ScanFiles(from, to []byte, visit func(key, value []byte) bool, file func([]byte) bool) error {
	c := scanCursor{next: bytes.Clone(from), visit: visit, file: file}
	size, limit := 0, simhook.Apply(simhook.TableDirect, directBytes)
	err := scan(s.snap, from, to, func(key, value []byte) bool {
		size += len(key) + len(value)
		return c.pass(key, value) && size < limit
	})
	if err != nil || c.stopped || size < limit {
		return err
	}
	files, err := s.table.isolatedFiles()
	if err != nil {
		return err
	}
	for _, f := range files {
		first, last := f.Smallest.UserKey, f.Largest.UserKey
		if f.Size < uint64(limit) || bytes.Compare(first, from) < 0 || bytes.Compare(last, to) >= 0 {
			continue
		}
		if err := c.scanTo(s.snap, first); err != nil || c.stopped {
			return err
		}
		simhook.TableDirect.Reach()
		// After a wrong checksum, Pebble searches the block for a flipped bit, which can take minutes. It must not do so again.
		if err := s.scanFile(f, &c); pebble.IsCorruptionError(err) {
			return s.table.damaged(s.table.path(fileName(f.FileNum)), err)
		}
		if c.stopped {
			return nil
		}
	}
	return c.scanTo(s.snap, to)
}

// scanCursor is the position of a scan that reads from several sources in turn.
type scanCursor struct {
	visit   func(key, value []byte) bool
	next    []byte // the lowest key that has not been passed
	stopped bool   // visit or file has returned false

	file    func(content []byte) bool // nil: only rows are passed
	content []byte                    // buffer for file
}

// pass visits a row, and reports whether the scan continues.
func (c *scanCursor) pass(key, value []byte) bool {
	c.next = append(append(c.next[:0], key...), 0)
	c.stopped = !c.visit(key, value)
	return !c.stopped
}

// scanTo passes the remaining rows below a key, which it reads with Pebble.
func (c *scanCursor) scanTo(r pebble.Reader, to []byte) error {
	if to != nil && bytes.Compare(c.next, to) >= 0 {
		return nil
	}
	return scan(r, bytes.Clone(c.next), to, c.pass)
}

var errLeaveFile = errors.New("table: end of direct scan")

// scanFile passes as many rows of an isolated file as it can, possibly none. The caller can then
// continue at the cursor with Pebble.
func (s *diskSnapshot) scanFile(info pebble.TableInfo, c *scanCursor) error {
	if _, found, _ := s.Get(info.Largest.UserKey); !found {
		return nil
	}
	if passed, err := s.passWhole(info, c); passed || pebble.IsCorruptionError(err) {
		return err
	}
	f, err := rowfile.OpenScan(s.table.opts.FS, s.table.path(fileName(info.FileNum)))
	if err != nil { // a compaction may have replaced it
		return err
	}
	defer f.Close()
	deletesRanges := false
	if err := f.Deleted(func(_, _ []byte) { deletesRanges = true }); err != nil || deletesRanges {
		return err
	}
	return f.Rows(func(key, value []byte, deleted bool) error {
		if bytes.Compare(key, c.next) < 0 {
			return nil
		}
		if deleted || !c.pass(key, value) { // a deletion precedes the row that it deletes
			return errLeaveFile
		}
		return nil
	})
}

// passWhole passes the content of an isolated file if it can, and reports whether it did.
func (s *diskSnapshot) passWhole(info pebble.TableInfo, c *scanCursor) (bool, error) {
	t := s.table
	if c.file == nil || bytes.Compare(c.next, info.Smallest.UserKey) > 0 {
		return false, nil
	}
	if int64(info.Size) > 2*t.fileBytes() { // earlier versions wrote larger files, which would take too much memory
		return false, nil
	}
	// The file is verified before its first byte is passed. Damage is thus found here, where it can be repaired.
	content, err := rowfile.ReadPlain(t.opts.FS, t.path(fileName(info.FileNum)), int(info.Size), c.content)
	if err != nil {
		return false, err
	}
	c.content = content
	c.next = append(append(c.next[:0], info.Largest.UserKey...), 0)
	c.stopped = !c.file(content)
	return true, nil
}

// isolatedFiles returns the files from SplitKey on whose rows no memtable or other file deletes or interleaves,
// in key order.
func (t *disk) isolatedFiles() ([]pebble.TableInfo, error) {
	if t.opts.SplitKey == nil || !t.deletions.allFlushed() {
		return nil, nil
	}
	levels, err := t.db.SSTables()
	if err != nil {
		return nil, readError("list files", err)
	}
	all := slices.Concat(levels...)
	slices.SortFunc(all, byFirstKey)
	var isolated []pebble.TableInfo
	end := t.opts.SplitKey // or the highest key of the preceding files
	for i, f := range all {
		first, last := f.Smallest.UserKey, f.Largest.UserKey
		overlapsNext := i+1 < len(all) && bytes.Compare(all[i+1].Smallest.UserKey, last) <= 0
		if bytes.Compare(first, end) > 0 && !overlapsNext && !f.Virtual {
			isolated = append(isolated, f.TableInfo)
		}
		if bytes.Compare(last, end) > 0 {
			end = last
		}
	}
	return isolated, nil
}

func byFirstKey(a, b pebble.SSTableInfo) int {
	return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey)
}

// deletions counts the batches that delete rows from SplitKey on.
type deletions struct {
	begun     atomic.Int64 // raised before a batch becomes visible
	committed atomic.Int64 // raised afterwards
	flushed   atomic.Int64 // the value of committed before the last successful Flush
}

// allFlushed reports whether every deletion that was visible before the call has left the memtables.
func (d *deletions) allFlushed() bool { return d.flushed.Load() == d.begun.Load() }
