package member

import (
	"context"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	// A disk is almost full if its free space is below both 1/fullDiskPart of its size and fullDiskBytes.
	fullDiskPart  = 8
	fullDiskBytes = 256 << 20

	// floorBytes stay free for votes, manifests and the next start.
	floorBytes = 4 << 20

	// entryMarginBytes above the floor are for log entries only, so that maintenance cannot block a deletion.
	entryMarginBytes = 2 << 20

	// unlimitedBytes is the free space of a file system that does not report any.
	unlimitedBytes = 1 << 60
)

// diskBudget decides whether work that needs temporary space may continue: compactions of the table, which also carry
// out defragmentations and scrubs, received snapshots, and repairs. Each calls claim before every write, and removes
// its output if that fails. Space is not reserved in advance, because other programs may use the same disk.
//
// Appends to the log and flushes of the table cannot be abandoned, so they never ask. Instead, disks limits the entries
// that cause them.
type diskBudget struct {
	fs  vfs.FS
	dir string // The directory of the table.

	ledger roomLedger
}

// diskUsage is a measurement of one file system.
type diskUsage struct {
	free      int64
	fullBelow int64
}

func (b *diskBudget) usage(dir string) diskUsage {
	disk, err := b.fs.GetDiskUsage(dir)
	if err != nil || disk.TotalBytes == 0 {
		return diskUsage{free: unlimitedBytes}
	}
	return diskUsage{int64(min(disk.AvailBytes, unlimitedBytes)), int64(min(disk.TotalBytes/fullDiskPart, fullDiskBytes))}
}

// spare returns the space that temporary work may use. It may be negative.
func (b *diskBudget) spare() int64 {
	pending := b.ledger.pending() // first, because a flush moves bytes from here to the used space
	return b.usage(b.dir).free - pending - floorBytes - entryMarginBytes
}

// claim returns an error that wraps state.ErrNoRoom unless there is spare space for bytes more. It reserves nothing.
func (b *diskBudget) claim(bytes int64) error {
	if b.spare() >= bytes {
		return nil
	}
	b.removeDeferred()
	if b.spare() >= bytes {
		return nil
	}
	return fmt.Errorf("%w in %s", state.ErrNoRoom, b.dir)
}

// await is claim for a compaction. It waits briefly, because the storage engine deletes the input of the previous
// compaction in the background, and because it may retry a failed compaction without a pause. It takes the bytes
// from the room that is left for entries.
func (b *diskBudget) await(bytes int64) (err error) {
	const interval, timeout = 50 * time.Millisecond, 500 * time.Millisecond
	pause.Until(context.Background(), interval, timeout, func() bool {
		err = b.claim(bytes)
		return err == nil
	})
	if err == nil {
		b.ledger.limit(b.usage(b.dir).free - bytes)
	}
	return err
}

// removeDeferred carries out the deletions that the file system has delayed, if it does that.
func (b *diskBudget) removeDeferred() {
	if fs, ok := b.fs.(interface{ RemoveDeferred() }); ok {
		fs.RemoveDeferred()
	}
}

// mebibytes converts a size for a message, rounding up.
func mebibytes(bytes int64) int64 { return (bytes + 1<<20 - 1) >> 20 }

// budgetedFS checks the diskBudget before compactions of the table write. It must be layered above tableFS, which would
// treat the resulting error as fatal.
type budgetedFS struct {
	vfs.FS
	budget *diskBudget
}

// compactionCategory is how the storage engine labels the files that compactions write.
const compactionCategory = "pebble-compaction"

func (fs budgetedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	if err != nil || category != compactionCategory {
		return file, err
	}
	return &budgetedFile{File: file, budget: fs.budget, claimed: unclaimedBytes}, nil
}

const (
	claimBytes = 256 << 10 // bytes written between two checks of the free space

	// The first unclaimedBytes of each file are written without checking for space. Tiny compactions must always
	// succeed: the storage engine blocks all writes, including deletions, when too many flushed files have not been
	// merged.
	unclaimedBytes = 64 << 10
)

type budgetedFile struct {
	vfs.File
	budget  *diskBudget
	claimed int64 // bytes claimed but not yet written
}

func (f *budgetedFile) Write(b []byte) (int, error) {
	if size := int64(len(b)); size > f.claimed {
		if err := f.budget.await(size + claimBytes); err != nil {
			return 0, err
		}
		f.claimed = size + claimBytes
	}
	f.claimed -= int64(len(b))
	return f.File.Write(b)
}
