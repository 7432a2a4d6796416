package member

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A disk is almost full if less is free than a part of it, or than this. Deletions and compactions, which make space, need some first.
const (
	fullDiskPart  = 8
	fullDiskBytes = 256 << 20
)

// reclaimPause is how long a member with a full disk waits before it looks again whether it can shrink its files.
const reclaimPause = 5 * time.Second

// disks knows whether the disk of the table or that of the log is almost full.
type disks struct {
	*node
	fs               vfs.FS
	logDir, tableDir string
	flushBytes       uint64 // the space that a flush of the table needs
	requestFlush     func()
	defragment       func(context.Context) error

	full atomic.Bool // written only by Run
}

// Run observes the free space until ctx ends.
func (d *disks) Run(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	reclaimed := time.Now()
	for {
		free := d.observe()
		if d.full.Load() && time.Since(reclaimed) > reclaimPause {
			d.shrink(ctx, free)
			reclaimed = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// observe sets full, and returns the free space on the disk of the table. A disk that was almost full needs
// half as much again.
func (d *disks) observe() (free uint64) {
	full := false
	for _, dir := range []string{d.logDir, d.tableDir} {
		disk, err := d.fs.GetDiskUsage(dir)
		free = disk.AvailBytes
		needed := min(disk.TotalBytes/fullDiskPart, fullDiskBytes)
		if d.full.Load() {
			needed += needed / 2
		}
		full = full || err == nil && free < needed
	}
	d.full.Store(full)
	return free
}

// shrink makes the files smaller if there is enough space for that: usually this happens while data are written, but now there
// are only deletions.
func (d *disks) shrink(ctx context.Context, free uint64) {
	if free < d.flushBytes {
		return
	}
	d.requestFlush() // shortens the log
	if data, _ := d.machine.Size(); uint64(data) < free/2 && d.machine.DiskBytes() > 2*data {
		if err := d.defragment(ctx); err != nil && ctx.Err() == nil {
			d.log.Warn("could not defragment the store on a disk that is almost full", "error", err)
		}
	}
}

// checkSpace returns an error unless the table's disk has some free bytes, and no disk is almost full.
func (d *disks) checkSpace(needed uint64) error {
	if disk, err := d.fs.GetDiskUsage(d.tableDir); err == nil && disk.AvailBytes < needed {
		return fmt.Errorf("it needs %d MiB of free disk space and has %d MiB: free some space",
			needed>>20, disk.AvailBytes>>20)
	}
	if d.full.Load() {
		return errors.New("its disk is almost full: free some space")
	}
	return nil
}
