package server

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	// A hold (see copyGuard) lasts for holdMin plus the time to copy the data at copyBytesPerSecond.
	holdMin            = 5 * time.Second
	copyBytesPerSecond = 20 << 20

	// A hold ends early once free disk space has dropped by holdBytesMax, or by the fraction 1/holdDiskPart. No new
	// hold begins for holdRest, so that the log can delete its old files.
	holdBytesMax = 4 << 30
	holdDiskPart = 4
	holdRest     = time.Minute

	holdInterval = 250 * time.Millisecond // how often run checks whether a hold has begun or ended
)

// copyGuard is a file system that lets "cp -r" copy the data directory of a busy member, as "kubeadm upgrade" does.
//
// cp fails if a file disappears after it has listed the directory. A fixed delay of deletions would not help: the
// listing would include files whose delay is about to end. But cp lists the data directory before those of the table
// and the log, and the member itself does not list it. So when the system reports such a listing, a hold begins,
// during which no name disappears:
//
//   - The log releases no segment (wal.Options.Keep).
//   - Obsolete files of the table are deleted after the hold.
//   - A file that the log would rename from a temporary name gets a second name, and loses the first after the hold.
//
// After a crash, the table and the log delete such leftovers when they are opened.
type copyGuard struct {
	vfs.FS
	dir      string
	listings *listings // nil: the guard is off

	mu struct {
		sync.Mutex
		until     time.Time // when the hold ends; zero: there is none
		restUntil time.Time // earliest start of the next hold
		freeMin   uint64    // free disk space below which the hold ends
		deferred  []deferredRemoval
	}
}

// deferredRemoval is a name to remove, unless it belongs to another file by then.
type deferredRemoval struct {
	name string
	file fs.FileInfo
}

// newCopyGuard returns a guard for the directory with the files of a member. If it is not enabled, it never holds.
func newCopyGuard(enabled bool, dir string, files vfs.FS, log *slog.Logger) *copyGuard {
	g := &copyGuard{FS: files, dir: dir}
	if !enabled {
		return g
	}
	var err error
	g.listings, err = watchListings(dir)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		log.Warn("cannot watch the data directory, so copying it while this member is busy may fail", "error", err)
	}
	return g
}

// run ends holds on time, until ctx ends.
func (g *copyGuard) run(ctx context.Context) {
	for g.listings != nil && pause.For(ctx, holdInterval) {
		if !g.holds() {
			g.removeDeferred()
		}
	}
}

// holds reports whether a copy may be in progress.
func (g *copyGuard) holds() bool {
	if g.listings == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if g.listings.occurred() && now.After(g.mu.restUntil) {
		if g.mu.until.IsZero() {
			free := g.freeBytes()
			g.mu.freeMin = free - min(holdBytesMax, free/holdDiskPart)
		}
		g.mu.until = now.Add(holdMin + time.Duration(g.dataBytes()/copyBytesPerSecond)*time.Second)
	}
	switch {
	case g.mu.until.IsZero():
	case now.After(g.mu.until):
		g.mu.until = time.Time{}
	case g.freeBytes() < g.mu.freeMin:
		g.mu.until, g.mu.restUntil = time.Time{}, now.Add(holdRest)
	}
	return !g.mu.until.IsZero()
}

func (g *copyGuard) freeBytes() uint64 {
	disk, _ := g.FS.GetDiskUsage(g.dir) // if it is unknown, only time ends a hold
	return disk.AvailBytes
}

// dataBytes returns the size of the files below the directory. It must not list the directory itself.
func (g *copyGuard) dataBytes() (sum int64) {
	for _, name := range []string{datadir.Table, datadir.Log} {
		_ = filepath.WalkDir(filepath.Join(g.dir, name), func(_ string, e fs.DirEntry, err error) error {
			if err == nil {
				if info, err := e.Info(); err == nil {
					sum += info.Size()
				}
			}
			return nil
		})
	}
	return sum
}

// removeDeferred carries out all deferred removals, even during a hold.
func (g *copyGuard) removeDeferred() {
	g.mu.Lock()
	deferred := g.mu.deferred
	g.mu.deferred = nil
	g.mu.Unlock()
	for _, d := range deferred {
		if now, err := os.Lstat(d.name); err == nil && os.SameFile(now, d.file) {
			_ = g.FS.Remove(d.name) // what remains is removed by the next start
		}
	}
}

// RemoveDeferred is called by the member when it needs the space, and during a scrub.
func (g *copyGuard) RemoveDeferred() { g.removeDeferred() }

// close must be called after the member is closed.
func (g *copyGuard) close() {
	g.removeDeferred()
	if g.listings != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.listings.close()
	}
}

func (g *copyGuard) deferRemoval(name string) error {
	file, err := os.Lstat(name)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.deferred = append(g.mu.deferred, deferredRemoval{name, file})
	return nil
}

// Remove defers the removal of files whose names the table never uses again.
func (g *copyGuard) Remove(name string) error {
	base := filepath.Base(name)
	numbered := strings.HasSuffix(base, ".sst") || strings.HasSuffix(base, ".heads") || strings.HasPrefix(base, "MANIFEST-")
	if numbered && g.holds() {
		return g.deferRemoval(name)
	}
	return g.FS.Remove(name)
}

// Rename renames a file. During a hold, it hard-links a temporary log segment instead, and removes the old name later.
// That is safe because such names are never reused.
func (g *copyGuard) Rename(from, to string) error {
	segment := filepath.Ext(from) == ".spare" || (filepath.Ext(from) == ".new" && filepath.Ext(to) == ".wal")
	if segment && g.holds() && g.FS.Link(from, to) == nil {
		return g.deferRemoval(from)
	}
	return g.FS.Rename(from, to)
}
