package member

import (
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/base/yield"
)

// flushCategory is how the storage engine labels the files that flushes write.
const flushCategory = "pebble-memtable-flush"

// pacedFS makes the table's flushes and compactions, and so defragmentations and scrubs, yield to writes.
//
// Flushes that fall behind would stop all writes. So they may pause only for half of the time in which none was running,
// and not at all if one follows the other.
type pacedFS struct {
	vfs.FS
	pacer *yield.Pacer

	idleSince atomic.Pointer[time.Time] // when a flush has last closed a file; nil: one is open, or none was written
	spare     atomic.Int64              // the time.Duration for which flushes may still pause
}

// flushPausesMax limits the pauses of one flush, and so the writes that pile up in memory meanwhile.
const flushPausesMax = 250 * time.Millisecond

func (fs *pacedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	switch {
	case err != nil:
		return nil, err
	case category == compactionCategory:
		return pacedFile{file, fs.pacer.Steps()}, nil
	case category == flushCategory:
		return fs.beginFlush(file), nil
	}
	return file, nil
}

func (fs *pacedFS) beginFlush(file vfs.File) vfs.File {
	if since := fs.idleSince.Swap(nil); since != nil {
		fs.spare.Store(min(max(fs.spare.Load(), 0)+int64(time.Since(*since)/2), int64(flushPausesMax)))
	}
	pauses := fs.pacer.Pauses()
	step := func(bytes int) {
		if pause := pauses(bytes); pause > 0 && fs.spare.Add(-int64(pause)) >= 0 {
			time.Sleep(pause)
		}
	}
	return flushedFile{pacedFile{file, step}, fs}
}

type pacedFile struct {
	vfs.File
	step func(bytes int)
}

func (f pacedFile) Write(b []byte) (int, error) {
	f.step(len(b))
	return f.File.Write(b)
}

type flushedFile struct {
	pacedFile
	fs *pacedFS
}

func (f flushedFile) Close() error {
	f.fs.idleSince.Store(new(time.Now()))
	return f.File.Close()
}
