package member

import (
	"cmp"
	"context"
	"time"

	"github.com/kvorum/kvorum/state"
)

// A disk is almost full if less is free than a part of it, or than this. Deletions and compactions, which make space, need some first.
const (
	fullDiskPart  = 8
	fullDiskBytes = 256 << 20
)

// reclaimPause is how long a member with a full disk waits before it looks again whether it can shrink its files.
const reclaimPause = 5 * time.Second

// watchDisks observes the free space on the disks of the table and the log until ctx ends.
func (m *Member) watchDisks(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	reclaimed := time.Now()
	for {
		free := m.observeDisks()
		if m.diskFull.Load() && time.Since(reclaimed) > reclaimPause {
			m.shrink(ctx, free)
			reclaimed = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// observeDisks sets diskFull, and returns the free space on the disk of the table. A disk that was almost full needs
// half as much again.
func (m *Member) observeDisks() (free uint64) {
	full := false
	for _, dir := range []string{m.o.Replica.Log.WAL.Dir, m.o.State.Dir} {
		disk, err := m.o.FS.GetDiskUsage(dir)
		free = disk.AvailBytes
		needed := min(disk.TotalBytes/fullDiskPart, fullDiskBytes)
		if m.diskFull.Load() {
			needed += needed / 2
		}
		full = full || err == nil && free < needed
	}
	m.diskFull.Store(full)
	return free
}

// shrink makes the files smaller if there is enough space for that: usually this happens while data are written, but now there
// are only deletions.
func (m *Member) shrink(ctx context.Context, free uint64) {
	if free < cmp.Or(uint64(m.o.State.MemtableBytes), memtableBytes) {
		return
	}
	select {
	case m.applied.flush <- struct{}{}: // shortens the log
	default:
	}
	if data, _ := m.machine.Size(); uint64(data) < free/2 && m.machine.DiskBytes() > 2*data {
		if err := m.Defragment(ctx); err != nil && ctx.Err() == nil {
			m.o.Log.Warn("could not defragment the store on a disk that is almost full", "error", err)
		}
	}
}

// fullDisks returns the voters whose disks are almost full, if the others are no majority. now reports whether they are none
// even if all of them answer and have this leader's log.
func (m *Member) fullDisks(ctx context.Context) (full []state.MemberID, now bool) {
	view, status := m.View(), m.replica.Status()
	voters, well := 0, 0
	for i, f := range m.briefFacts(ctx, view) {
		one := view.Members()[i]
		if one.Learner {
			continue
		}
		voters++
		switch {
		case f.DiskFull:
			full = append(full, one.ID)
		case f.Term > 0 && m.hasLog(view, status, one.ID): // it has answered
			well++
		}
	}
	if well > voters/2 {
		return nil, false
	}
	return full, voters-len(full) <= voters/2
}
