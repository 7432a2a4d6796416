package table

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/kvorum/kvorum/internal/server/storage/rowfile"
)

// OnDisk is a table whose rows are in files. Open and its stages return one.
type OnDisk interface {
	// Activate makes a table writable that was opened with Options.ReadOnly, and removes what a
	// crash has left. It must not run concurrently with other methods.
	Activate() error

	// RecoverStages examines the other tables that an earlier process has left beside a read-only table. For each one that
	// is wanted and intact, it calls found before it examines the next, and makes Activate keep it. The error says why
	// others could not be read.
	RecoverStages(wanted func(Reader) (bool, error), found func(Sealed)) error

	// Files returns the files of rows.
	Files() ([]File, error)

	// Verify reads a file of rows and verifies its checksums. If the table has deleted the file
	// in the meantime, it returns nil. It calls step with the size of each read.
	Verify(f File, step func(bytes int)) error

	// KeepOpen opens the files that are new since the last call, so that they can be read even if
	// they are deleted by accident. Calls must not be concurrent.
	KeepOpen() error

	// ExtendLastFile makes the next flush merge the new rows with the last file, if that is small.
	ExtendLastFile() error

	// Scrub prepares the removal of deleted rows from all files.
	Scrub() Scrub

	// CacheLookups returns how often the block cache did and did not contain a block.
	CacheLookups() (hits, misses int64)
}

// File is a file of rows.
type File struct {
	Path  string
	Bytes int64
}

// checkFolder returns an error if Pebble would take a folder with rows for a new database, or
// overlook some of its files. It would then delete the rows.
func checkFolder(o Options, name string) error {
	dir := o.FS.PathJoin(o.Dir, name)
	entries, err := o.FS.List(dir)
	if errors.Is(err, fs.ErrNotExist) && !o.ReadOnly {
		return nil
	}
	if err != nil {
		return fmt.Errorf("table: list folder: %w", err)
	}
	if !o.ReadOnly && !slices.ContainsFunc(entries, isRowFile) {
		return nil
	}
	for _, marker := range []string{"marker.manifest.", "marker.format-version."} {
		if !slices.ContainsFunc(entries, func(entry string) bool { return strings.HasPrefix(entry, marker) }) {
			return missingMarker(o.FS.PathJoin(dir, marker))
		}
	}
	return checkManifest(o.FS, dir)
}

func isRowFile(name string) bool { return strings.HasSuffix(name, ".sst") }
func isFolder(name string) bool  { return strings.HasPrefix(name, folderPrefix) }

func missingMarker(prefix string) error {
	return fmt.Errorf("table: the file %s* is missing (it is always empty, and its name is the data)", prefix)
}

// unlocked is the file system of a read-only table. Pebble would create its lock file.
type unlocked struct{ FS }

func (unlocked) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (t *disk) Activate() error {
	if !t.opts.ReadOnly {
		return nil
	}
	t.opts.ReadOnly = false
	err := t.db.Close()
	if err == nil {
		err = t.openDB()
	}
	if err != nil {
		t.mu.closed = true // there is no database left to close
		return errors.Join(err, t.files.close())
	}
	unused := func(folder string) bool { return folder != t.name && !slices.Contains(t.recovered, folder) }
	if err := removeFolders(t.opts, unused); err != nil {
		return err
	}
	for path, b := range t.heads.unwritten {
		if err := t.writeHeads(path, b); err != nil {
			return fmt.Errorf("table: save heads: %w", err)
		}
	}
	t.heads.unwritten = nil
	tables, err := t.tables()
	if err != nil {
		return err
	}
	return t.cleanHeads(tables)
}

func (t *disk) tables(options ...pebble.SSTablesOption) ([]pebble.SSTableInfo, error) {
	if err := t.acquire(); err != nil {
		return nil, err
	}
	defer t.release()
	levels, err := t.db.SSTables(options...)
	if err != nil {
		return nil, readError("list files", err)
	}
	return slices.Concat(levels...), nil
}

func (t *disk) Files() (files []File, err error) {
	tables, err := t.tables()
	for _, info := range tables {
		files = append(files, File{t.path(fileName(info.BackingSSTNum)), int64(info.Size)})
	}
	return files, err
}

func (t *disk) Verify(f File, step func(bytes int)) error {
	err := rowfile.Verify(t.opts.FS, f.Path, step)
	if err == nil {
		return nil
	}
	if files, listErr := t.Files(); listErr != nil || !slices.Contains(files, f) {
		return listErr
	}
	return t.unreadable(f.Path, err)
}

// readError wraps an error of Pebble. For corruption, it names the path instead of the step.
func readError(step string, err error) error {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		step, err = "cannot read "+info.Path, info.Details
	}
	return fmt.Errorf("table: %s: %w", step, err)
}

// inconsistentFile matches the error of Pebble for a file that is missing or has the wrong size.
var inconsistentFile = regexp.MustCompile(`\bL\d: (\d+): `)

func (t *disk) openError(err error) error {
	if m := inconsistentFile.FindStringSubmatch(err.Error()); m != nil {
		return readError("cannot read "+t.path(m[1]+".sst"), err)
	}
	return readError("open "+t.name, err)
}

// unreadable reports a file that cannot be read to Options.Damaged, and returns the error.
func (t *disk) unreadable(path string, err error) error {
	err = readError("cannot read "+path, err)
	if t.opts.Damaged != nil {
		t.opts.Damaged(err)
	}
	return err
}

// corrupt handles corruption that Pebble has found. It runs on the goroutine that reads, which
// may be that of a client's request, so it must not block.
func (t *disk) corrupt(info pebble.DataCorruptionInfo) { _ = t.damaged(info.Path, info.Details) }

// damaged reports a corrupt file to Options.Damaged or, without that callback, to Options.Broken. It marks the table as failed,
// and returns the error for the read.
func (t *disk) damaged(path string, cause error) error {
	err := t.unreadable(path, cause)
	if t.opts.Damaged == nil {
		t.failed.set(err)
	}
	t.failed.err.CompareAndSwap(nil, &err) // a compaction that fails for this reason does not call Broken
	return err
}

func (t *disk) KeepOpen() error {
	tables, err := t.tables()
	if err != nil {
		return err
	}
	opened := make(map[uint64]bool, len(tables))
	for _, info := range tables {
		number := uint64(info.FileNum)
		if opened[number] = true; t.opened[number] {
			continue
		}
		// Pebble reads the properties through its cache of open files.
		from := info.Smallest.UserKey
		only := pebble.WithKeyRangeFilter(from, append(slices.Clip(from), 0))
		if _, err := t.tables(only, pebble.WithProperties()); err != nil {
			return err
		}
	}
	t.opened = opened
	return nil
}

// revisionKeyBytes is the length of History followed by a revision. The keys of rows from SplitKey on are longer.
const revisionKeyBytes = 1 + 8

// ExtendLastFile deletes a key that lies within the range of the last file and is not a row.
// Pebble merges only files that overlap, so without this, each flush of a quiet store would leave
// a tiny file for ever.
func (t *disk) ExtendLastFile() error {
	const smallBytes = 1 << 20
	list := *t.files.list.Load()
	if len(list) == 0 {
		return nil
	}
	last := list[len(list)-1]
	if last.size >= smallBytes || len(last.last) < revisionKeyBytes {
		return nil
	}
	b := t.Batch()
	defer b.Close()
	b.Delete(last.last[:revisionKeyBytes])
	return b.Commit()
}
