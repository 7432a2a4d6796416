package table

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

// To copy a table row by row, the source decompresses each block, the transport compresses and decompresses the rows, and
// the destination compresses them again. That is half of the work. But a file that a scan can read directly (see
// diskSnapshot.Scan) has exactly the rows of its key range, so the destination can use it unchanged.
//
// Pebble cannot ingest such a file, because its rows have the sequence numbers of the source. So the destination stores
// the files under names that Pebble ignores. In the end it closes Pebble, and adds one record to the manifest, which puts
// the files into the lowest level and raises the last sequence number above theirs. The result is an ordinary table:
//
//   - No other file overlaps a copied one, so the sequence numbers of the two tables are never compared for one key.
//   - All later changes have higher numbers, so a deletion covers a copied row.
//
// These steps are not atomic. As after any crash during a bulk batch, the table is then discarded.

// A FileSource is a Snapshot that can pass whole files instead of their rows.
type FileSource interface {
	// ScanFiles is Scan, except that it may call file with the content of a file instead of visit with its rows. The content
	// is valid until file returns, and false ends the scan.
	ScanFiles(from, to []byte, visit func(key, value []byte) bool, file func(content []byte) bool) error
}

// A FileBatch is a bulk batch that accepts the files of a FileSource between its rows. After an error, the batch must be
// closed and the table discarded.
type FileBatch interface {
	// WriteFile appends to the current file, or begins one.
	WriteFile(piece []byte) error

	// EndFile ends the current file, which is verified and synced in the background. A later call returns any error of that.
	EndFile() error

	// AdoptFiles makes the rows of all files visible and durable. It fails if a file overlaps other rows, and may commit the
	// batch. Nothing else may use the table meanwhile, and no snapshot or other batch may be open.
	AdoptFiles() error
}

// copies holds the files that a bulkBatch has received and not adopted.
type copies struct {
	current  vfs.File            // nil: none
	bytes    uint64              // size of current
	finished []*pebble.TableInfo // each is filled in by a worker

	// The workers take the files in turn, so that reception, verification and syncs overlap.
	workers [4]fileio.WriteBehind
}

// wait waits until the finished files are verified and synced.
func (c *copies) wait() (err error) {
	for i := range c.workers {
		err = errors.Join(err, c.workers[i].Wait())
	}
	return err
}

// copyPath returns the temporary path of the file with an index in copies.finished, without a suffix.
func (t *disk) copyPath(index int) string { return t.path(fmt.Sprint("copy-", index)) }

func (b *bulkBatch) WriteFile(piece []byte) (err error) {
	c, t := &b.copies, b.table
	if b.file != nil { // with the rows that follow, it would overlap the copy
		b.endFile()
	}
	if err = b.failed; err == nil && c.current == nil {
		c.current, err = rowfile.CreateSyncing(t.opts.FS, t.copyPath(len(c.finished)))
	}
	if err == nil {
		c.bytes += uint64(len(piece))
		_, err = c.current.Write(piece)
	}
	if err != nil {
		return fmt.Errorf("table: copy file: %w", err)
	}
	return nil
}

func (b *bulkBatch) EndFile() error {
	c, t := &b.copies, b.table
	worker := &c.workers[len(c.finished)%len(c.workers)]
	if err := worker.Wait(); err != nil {
		return err
	}
	file, size, path := c.current, c.bytes, t.copyPath(len(c.finished))
	c.current, c.bytes = nil, 0
	info := new(pebble.TableInfo)
	c.finished = append(c.finished, info)
	worker.Start(func() (err error) {
		*info, err = t.examineCopy(path, size) // first, because the disk writes the file meanwhile
		if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
			return fmt.Errorf("table: copy file: %w", err)
		}
		return nil
	})
	return nil
}

// examineCopy reads all rows of a copied file, saves their heads, and returns the file's entry for the manifest.
func (t *disk) examineCopy(path string, size uint64) (info pebble.TableInfo, err error) {
	f, err := rowfile.OpenScan(t.opts.FS, path)
	if err != nil {
		return info, err
	}
	defer f.Close()
	seen := headsCollector{table: t}
	info, err = f.DescribePlain(seen.add)
	info.Size = size
	if err == nil && seen.worthSaving() {
		err = seen.save(path+headsSuffix, info)
	}
	return info, err
}

func (b *bulkBatch) AdoptFiles() error {
	if len(b.copies.finished) == 0 {
		return nil
	}
	if err := errors.Join(b.Commit(), b.copies.wait()); err != nil {
		return err
	}
	t := b.table
	if err := t.Flush(); err != nil {
		return err
	}
	files := len(*t.files.list.Load()) + len(b.copies.finished)
	err := t.db.Close()
	t.db = nil
	if err == nil {
		err = t.addCopies(b.copies.finished)
	}
	if err == nil {
		err = t.openDB()
	}
	if err != nil {
		return fmt.Errorf("table: adopt files: %w", err)
	}
	b.diskBatch.Close() // it belongs to the closed database
	b.b = t.db.NewBatch()
	b.copies.finished = nil

	// Pebble takes a damaged record for the end of the manifest, and would miss rows in files that overlap within a level.
	isolated, err := t.isolatedFiles()
	if err == nil && len(isolated) != files {
		err = fmt.Errorf("table: adopt files: only %d of %d are listed without an overlap", len(isolated), files)
	}
	return err
}

// addCopies gives copied files their final names, and lists them in the manifest. Pebble is closed.
func (t *disk) addCopies(files []*pebble.TableInfo) error {
	m, err := readManifest(t.opts.FS, t.path(""))
	if err != nil {
		return err
	}
	firstNumber := m.addFiles(files)
	for i := range files {
		from, to := t.copyPath(i), t.path(fmt.Sprintf("%06d", firstNumber+uint64(i)))
		if err := t.opts.FS.Rename(from, to+".sst"); err != nil {
			return err
		}
		if err := t.opts.FS.Rename(from+headsSuffix, to+headsSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return m.write(t.opts.FS)
}
