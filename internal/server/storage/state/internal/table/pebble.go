package table

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// Options of a table on disk.
type Options struct {
	FS  FS     // default: the operating system's
	Dir string // created if it does not exist

	// ReadOnly opens an existing table without changing any file, until OnDisk.Activate is called.
	ReadOnly bool

	MemtableBytes uint64 // default 64 MiB
	CacheBytes    int64  // size of the cache of uncompressed blocks; default 8 MiB
	FilesMax      int    // open files; default 1000
	NoCompactions bool   // files are not merged: the table will be discarded soon

	// No file contains keys on both sides of SplitKey. Rows below it are written again
	// with every batch; rows above it are added in order. If both were in the same
	// files, the key ranges of all files would overlap, and Pebble would have to merge
	// the files instead of moving them to the next level. Scans of snapshots rely on that
	// order, and on rows above SplitKey never being overwritten.
	SplitKey []byte

	// Head returns how many bytes of a value from SplitKey on ScanHeads has to pass. Default: all.
	Head func(value []byte) int

	// Log receives Pebble's log, one line per call. Default: none.
	Log func(line string)

	// Working is called when Pebble begins or ends some work in the background. It must not
	// block. Default: none.
	Working func(what string, begins bool)

	// Broken is called once if a write in the background fails. Flush may block forever
	// afterwards, so the process has to exit.
	Broken func(error)

	// Damaged is called when a file of rows cannot be read. The read fails too. It must not
	// block. Default: corruption is passed to Broken.
	Damaged func(error)

	lastFolder *atomic.Int64 // number of the newest stage; shared by a table and its successors
}

// disk is a table on Pebble.
type disk struct {
	// Immutable after open, Activate and AdoptFiles.
	opts   Options
	name   string // name of the table's folder in opts.Dir
	db     *pebble.DB
	blocks *blockCache

	files     *files
	heads     heads
	unflushed atomic.Int64 // estimated bytes in the memtable; see makeRoom
	flushing  runningFlush
	deletions deletions

	opened    map[uint64]bool // numbers of files; owned by the caller of KeepOpen
	recovered []string        // folders of stages that Activate must keep

	changed atomic.Bool // rows were committed since ScanHeads last flushed

	// Pebble panics if it is used after Close, but readers may still use a table that
	// was replaced. So Close only sets closed, and db is closed when users is 0.
	mu struct {
		sync.Mutex
		users   int // calls in progress and open snapshots
		closed  bool
		retired bool // another table has replaced this one
	}

	failed *failure
}

// failure stores the first error of a write in the background.
type failure struct {
	err    atomic.Pointer[error]
	broken func(error)
}

func (f *failure) set(err error) {
	if f.err.CompareAndSwap(nil, &err) && f.broken != nil {
		f.broken(err)
	}
}

func (f *failure) get() error {
	if err := f.err.Load(); err != nil {
		return *err
	}
	return nil
}

const (
	markerName   = "table"
	folderPrefix = "table-"

	// Members send each other files of this format, so a newer one needs a new flag in the hello of package peer.
	pebbleFormat = pebble.FormatValueSeparation
)

// Open opens the table in o.Dir, or creates an empty one.
//
// The rows are in a folder below o.Dir. A marker file contains the name of the current folder,
// so that a table can be replaced atomically.
func Open(o Options) (Table, error) {
	o.lastFolder = new(atomic.Int64)
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.MemtableBytes == 0 {
		o.MemtableBytes = 64 << 20
	}
	if o.CacheBytes == 0 {
		o.CacheBytes = 8 << 20
	}
	if o.FilesMax == 0 {
		o.FilesMax = 1000
	}
	if !o.ReadOnly {
		if err := o.FS.MkdirAll(o.Dir, 0o700); err != nil {
			return nil, fmt.Errorf("table: make folder: %w", err)
		}
		if err := syncDir(o.FS, o.FS.PathDir(o.Dir)); err != nil {
			return nil, err
		}
	}
	marker, name, err := atomicfs.LocateMarker(o.FS, o.Dir, markerName)
	if err != nil {
		return nil, fmt.Errorf("table: read marker: %w", err)
	}
	defer marker.Close()

	if name == "" {
		// The marker is durable before the first folder is created.
		if entries, _ := o.FS.List(o.Dir); o.ReadOnly || slices.ContainsFunc(entries, isFolder) {
			return nil, missingMarker(o.FS.PathJoin(o.Dir, "marker."+markerName+"."))
		}
		name = folderPrefix + "000001"
		if err := marker.Move(name); err != nil {
			return nil, fmt.Errorf("table: write marker: %w", err)
		}
	}
	if err := checkFolder(o, name); err != nil {
		return nil, err
	}
	t, err := openFolder(o, name)
	if err != nil {
		return nil, err
	}
	if !o.ReadOnly {
		if err := removeFolders(o, func(folder string) bool { return folder != name }); err != nil {
			return nil, errors.Join(err, t.Close())
		}
	}
	return t, nil
}

// removeFolders removes the folders of stages and of replaced tables.
func removeFolders(o Options, which func(folder string) bool) error {
	entries, err := o.FS.List(o.Dir)
	if err != nil {
		return fmt.Errorf("table: list folder: %w", err)
	}
	for _, entry := range entries {
		if isFolder(entry) && which(entry) {
			if err := o.FS.RemoveAll(o.FS.PathJoin(o.Dir, entry)); err != nil {
				return fmt.Errorf("table: remove %s: %w", entry, err)
			}
		}
	}
	return nil
}

func openFolder(o Options, name string) (*disk, error) {
	t := &disk{opts: o, name: name, files: newFiles(o, name), failed: &failure{broken: o.Broken}}
	t.heads.missing, t.heads.unwritten = map[string]pebble.TableInfo{}, map[string][]byte{}
	if err := t.openDB(); err != nil {
		return nil, err
	}
	return t, nil
}

func (t *disk) openDB() error {
	o, options := t.opts, t.pebbleOptions()
	if o.ReadOnly {
		options.ReadOnly, options.FS = true, unlocked{o.FS}
	}
	t.blocks = newBlockCache(o)
	options.Cache = t.blocks.cache
	defer options.Cache.Unref() // Pebble holds its own reference
	db, err := pebble.Open(t.path(""), options)
	if err != nil {
		return t.openError(err)
	}
	err = t.files.addAll(db)
	if err == nil && !o.ReadOnly { // the folder itself must survive a crash, not only its contents
		err = syncDir(o.FS, o.Dir)
	}
	if err != nil {
		return errors.Join(err, db.Close())
	}
	t.db = db
	return nil
}

func syncDir(fs FS, dir string) error {
	f, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("table: open folder: %w", err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("table: sync folder: %w", err)
	}
	return nil
}

func (t *disk) pebbleOptions() *pebble.Options {
	o := t.opts
	working := o.Working
	if working == nil {
		working = func(string, bool) {}
	}
	const flush, compaction, stall = "storage engine flush", "storage engine compaction", "storage engine write stall"
	p := &pebble.Options{
		FS:                 &engineFS{o.FS},
		Logger:             logger{t},
		FormatMajorVersion: pebbleFormat,
		MaxOpenFiles:       o.FilesMax - o.FilesMax/2, // see newFiles

		// The raft log contains all writes.
		DisableWAL: true,

		MemTableSize:                o.MemtableBytes,
		MemTableStopWritesThreshold: 4,

		// Rows arrive in order, so the files of the top level do not overlap. Pebble moves a
		// single file to a lower level, but merges several. So it gets each at once: to merge
		// them costs as much as to write them, and their heads would have to be read again.
		L0CompactionThreshold:     4,
		L0CompactionFileThreshold: 1,
		L0StopWritesThreshold:     64,
		LBaseMaxBytes:             256 << 20,

		DisableAutomaticCompactions: o.NoCompactions,
		DisableTableStats:           o.NoCompactions, // only compactions need them

		// Free the disk space soon after a sweep.
		FlushDelayDeleteRange: 0,

		CompactionConcurrencyRange: func() (int, int) { return 1, 2 },
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				if !errors.Is(err, ErrNoRoom) {
					t.failed.set(fmt.Errorf("table: background: %w", err))
				}
			},
			DataCorruption: t.corrupt,
			FlushBegin: func(pebble.FlushInfo) {
				t.flushing.begin()
				working(flush, true)
			},
			FlushEnd: func(info pebble.FlushInfo) {
				t.files.add(info.Output)
				t.addHeads(info.Output)
				working(flush, false)
				t.flushing.end()
			},
			CompactionBegin: func(pebble.CompactionInfo) { working(compaction, true) },
			CompactionEnd: func(info pebble.CompactionInfo) {
				t.files.add(info.Output.Tables)
				t.addHeads(info.Output.Tables)
				working(compaction, false)
			},
			TableIngested: t.ingested,
			TableDeleted: func(info pebble.TableDeleteInfo) {
				t.files.remove(info)
				t.removeHeads(info.FileNum.String())
			},
			WriteStallBegin: func(pebble.WriteStallBeginInfo) { working(stall, true) },
			WriteStallEnd:   func() { working(stall, false) },
		},
	}
	if o.NoCompactions {
		p.L0StopWritesThreshold = math.MaxInt32 // Only a compaction would end the stall.
	}
	fileBytes := t.fileBytes()
	for i := range p.TargetFileSizes {
		p.TargetFileSizes[i] = fileBytes
	}
	// Reading a value that is not cached reads a whole block. So a block has at most 5 KiB, or else one large value after
	// at most 2 KiB of others. Larger blocks would compress better: see docs/reference/scale.md.
	for i := range p.Levels {
		p.Levels[i].BlockSize, p.Levels[i].BlockSizeThreshold = 5<<10, 40
		p.Levels[i].FilterPolicy = pebble.NoFilterPolicy
	}
	p.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionFastest })
	p.Experimental.SpanPolicyFunc = t.spanPolicy
	p.Experimental.ReadSamplingMultiplier = -1 // no compactions because of reads: random reads are rare

	// Direct reads and snapshots use whole files, which must be neither virtual nor refer to blob files.
	p.Experimental.IngestSplit = func() bool { return false }
	p.Experimental.EnableDeleteOnlyCompactionExcises = func() bool { return false }
	p.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy { return pebble.ValueSeparationPolicy{} }
	return p
}

// logger passes Pebble's log to Options.Log.
type logger struct{ table *disk }

func (l logger) log(format string, args ...any) {
	if log := l.table.opts.Log; log != nil {
		log(fmt.Sprintf(format, args...))
	}
}

func (l logger) Infof(format string, args ...any)  { l.log(format, args...) }
func (l logger) Errorf(format string, args ...any) { l.log(format, args...) }

// Fatalf is called if Pebble cannot continue, for example because it could not write its
// manifest. It must not return.
func (l logger) Fatalf(format string, args ...any) {
	err := fmt.Errorf("table: "+format, args...)
	l.table.failed.set(err)
	panic(err)
}

// acquire registers a user of db, or returns ErrClosed.
func (t *disk) acquire() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.closed {
		return ErrClosed
	}
	t.mu.users++
	return nil
}

func (t *disk) release() {
	t.mu.Lock()
	t.mu.users--
	last := t.mu.closed && t.mu.users == 0
	t.mu.Unlock()
	if last {
		if err := t.closeDB(); err != nil {
			t.failed.set(err)
		}
	}
}

func (t *disk) Get(key []byte) ([]byte, bool, error) {
	if err := t.acquire(); err != nil {
		return nil, false, err
	}
	defer t.release()
	return get(t.db, key)
}

func (t *disk) ReadWritten(key, buf []byte) ([]byte, bool, error) {
	if err := t.acquire(); err != nil {
		return nil, false, err
	}
	defer t.release()
	return t.readWritten(t.db, key, buf)
}

// readWritten reads a row that is written only once. If its files do not have it, r does.
func (t *disk) readWritten(r pebble.Reader, key, buf []byte) ([]byte, bool, error) {
	if value, found := t.files.get(key, buf); found {
		return value, true, nil
	}
	return get(r, key)
}

func (t *disk) Scan(from, to []byte, visit func(key, value []byte) bool) error {
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	return scan(t.db, from, to, visit)
}

func get(r pebble.Reader, key []byte) ([]byte, bool, error) {
	value, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, readError("get", err)
	}
	value = append(make([]byte, 0, len(value)), value...)
	if err := closer.Close(); err != nil {
		return nil, false, fmt.Errorf("table: get: %w", err)
	}
	return value, true, nil
}

func scan(r pebble.Reader, from, to []byte, visit func(key, value []byte) bool) error {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return fmt.Errorf("table: scan: %w", err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return readError("scan", errors.Join(err, it.Close()))
		}
		if !visit(it.Key(), value) {
			break
		}
	}
	if err := it.Close(); err != nil {
		return readError("scan", err)
	}
	return nil
}

func (t *disk) Snapshot() (Snapshot, error) {
	if err := t.acquire(); err != nil {
		return nil, err
	}
	return &diskSnapshot{table: t, snap: t.db.NewSnapshot()}, nil
}

type diskSnapshot struct {
	table *disk
	snap  *pebble.Snapshot
}

func (s *diskSnapshot) Get(key []byte) ([]byte, bool, error) { return get(s.snap, key) }

func (s *diskSnapshot) ReadWritten(key, buf []byte) ([]byte, bool, error) {
	return s.table.readWritten(s.snap, key, buf)
}

func (s *diskSnapshot) Close() error {
	defer s.table.release()
	if err := s.snap.Close(); err != nil {
		return fmt.Errorf("table: close snapshot: %w", err)
	}
	return nil
}

func (t *disk) Flush() error {
	if err := t.acquire(); err != nil {
		return err
	}
	defer t.release()
	if err := t.failed.get(); err != nil {
		return err
	}
	t.flushing.wait()
	t.unflushed.Store(0)
	committed := t.deletions.committed.Load()
	if err := t.db.Flush(); err != nil {
		return fmt.Errorf("table: flush: %w", err)
	}
	t.deletions.flushed.Store(committed)
	t.blocks.adjust(t.db)
	if err := t.saveHeads(); err != nil {
		return err
	}
	return t.failed.get()
}

func (t *disk) DiskBytes() int64 {
	if err := t.acquire(); err != nil {
		return 0
	}
	defer t.release()
	return int64(t.db.Metrics().DiskSpaceUsage())
}

func (t *disk) Close() error {
	t.mu.Lock()
	last := !t.mu.closed && t.mu.users == 0
	t.mu.closed = true
	t.mu.Unlock()
	if last {
		return t.closeDB()
	}
	return nil
}

func (t *disk) closeDB() error {
	err := t.files.close()
	if t.db != nil { // nil after AdoptFiles has failed
		err = errors.Join(err, t.db.Close())
	}
	if err != nil {
		return fmt.Errorf("table: close: %w", err)
	}
	if t.mu.retired { // not changed after Close
		return removeFolders(t.opts, func(folder string) bool { return folder == t.name })
	}
	return nil
}

// retire makes Close remove the folder of the table.
func (t *disk) retire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.retired = true
}

func (t *disk) Batch() Batch {
	return &diskBatch{table: t, b: t.db.NewBatch()}
}

// diskBatch wraps a batch of Pebble. Only Commit returns an error: the other methods of Pebble
// fail only if they are used incorrectly.
type diskBatch struct {
	table *disk
	b     *pebble.Batch

	deletes bool // it deletes rows from SplitKey on
}

func (b *diskBatch) Set(key, value []byte) {
	k, v := b.Reserve(len(key), len(value))
	copy(k, key)
	copy(v, value)
}

func (b *diskBatch) Reserve(keyBytes, valueBytes int) (key, value []byte) {
	op := b.b.SetDeferred(keyBytes, valueBytes) // only indexed batches need op.Finish
	return op.Key, op.Value
}

func (b *diskBatch) Delete(key []byte) {
	b.deletes = b.deletes || bytes.Compare(key, b.table.opts.SplitKey) >= 0
	copy(b.b.DeleteDeferred(len(key)).Key, key)
}

func (b *diskBatch) DeleteRange(from, to []byte) {
	b.deletes = b.deletes || bytes.Compare(to, b.table.opts.SplitKey) > 0
	op := b.b.DeleteRangeDeferred(len(from), len(to))
	copy(op.Key, from)
	copy(op.Value, to)
}

func (b *diskBatch) Bytes() int { return b.b.Len() }

func (b *diskBatch) Commit() error {
	if err := b.table.acquire(); err != nil {
		return err
	}
	defer b.table.release()
	if err := b.table.failed.get(); err != nil {
		return err
	}
	if err := b.table.makeRoom(b.b); err != nil {
		return fmt.Errorf("table: flush: %w", err)
	}
	b.table.changed.Store(true)
	if b.deletes {
		b.table.deletions.begun.Add(1)
		defer b.table.deletions.committed.Add(1)
	}
	if err := b.table.db.Apply(b.b, pebble.NoSync); err != nil {
		return fmt.Errorf("table: commit: %w", err)
	}
	b.b.Reset()
	b.deletes = false
	return nil
}

func (b *diskBatch) Close() { _ = b.b.Close() } // its changes were committed or are not needed
