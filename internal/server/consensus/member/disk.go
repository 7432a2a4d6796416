package member

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/wake"
)

const (
	// entryCopies is how often an entry is written: to the log, and to the table.
	entryCopies = 2

	// The disks are measured every second, and whenever new entries have used 1/measurePart of the room (see disks).
	measurePart = 32

	// criticalBytes caps the threshold of room below which a disk is critical.
	criticalBytes = 32 << 20
)

// disks observes the disks of the log and the table, and keeps entries from filling them. The room of a member is
// its free space minus what accepted entries will still take. As it shrinks:
//
//  1. The disk is almost full. The leader raises the NOSPACE alarm if the cluster needs this member (diskAlarm), and
//     the member frees what it can (reclaimer).
//  2. If the cluster continues without the alarm, the room reaches floorBytes. The member then suspends itself: it
//     exchanges no Raft messages until there is room again. To the cluster and to clients this is a network partition,
//     which they already handle, whereas a member that only rejected entries would keep clients on outdated data.
type disks struct {
	// Immutable.
	*node
	budget        *diskBudget
	alarm         *diskAlarm
	logDir        string
	applied       *applied
	guards        func() bool   // reports whether the autopilot is enabled
	adjustReserve func()        // see Options.AdjustReserve; may be nil
	due           chan struct{} // capacity 1: a measurement is due
	short         chan struct{} // capacity 1: wakes the reclaimer

	// The results of the last measurement.
	full, critical atomic.Bool
	spare          atomic.Int64 // free space above the level at which a full disk has recovered

	backlog backlog
	needed  atomic.Int64 // the room at which a suspended member resumes; 0: it is not suspended
}

// Run observes the free space until ctx ends.
func (d *disks) Run(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for writing := false; ; {
		d.observe(writing)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			writing = false
		case <-d.due:
			writing = true
		}
	}
}

// observe measures the disks and acts on the result. writing means that entries have caused the measurement.
func (d *disks) observe(writing bool) {
	wasFull := d.full.Load()
	free := d.measure()
	room, full := d.measured(), d.full.Load()

	// Keep the reserve file for the next start, since this member's own writes always leave floorBytes free. Delete it
	// only if another program has used that space, and recreate it once the disk is no longer full.
	floorTaken, recovered := free < floorBytes/2 && d.guards(), wasFull && !full
	if (floorTaken || recovered) && d.adjustReserve != nil {
		d.adjustReserve()
		d.measure()
		room = d.measured()
	}
	if room > 0 && d.applied.unflushed.Load() > room/4 {
		d.applied.requestFlush() // The space that these entries take is known only after a flush.
	}
	if full && (writing || !wasFull) {
		d.alarm.report(writing && d.critical.Load())
	}

	// A leader stays suspended until it has stepped down. It has dropped forwarded writes, which the other members
	// resend only to a new leader.
	needed := d.needed.Load()
	stepsDown := needed > 0 && d.replica.Status().Leader == d.id && d.maySuspend()
	if needed > 0 && room >= needed && !stepsDown && d.needed.CompareAndSwap(needed, 0) {
		d.log.Info("there is disk space again: this member resumes its work in the cluster")
	}
	if room < floorBytes && d.maySuspend() {
		d.suspend(2 * floorBytes)
	}
	if full || d.suspended() {
		wake.Up(d.short)
	}
}

// measure updates the results of the last measurement, and returns the free space on the disk of the table.
func (d *disks) measure() (free int64) {
	d.budget.ledger.update(func() (room, owed int64) {
		// Load the sizes in the order in which an entry passes through them, so that none is missed.
		unapplied := d.backlog.after(uint64(d.view().Index))
		owed = unapplied
		if !d.witness {
			owed += unapplied + d.applied.applying.Load() + d.applied.unflushed.Load() + d.applied.flushing.Load()
		}
		table := d.budget.usage(d.budget.dir)
		free = table.free
		return d.assess(table, owed, d.budget.usage(d.logDir), unapplied), owed
	})
	return free
}

// assess returns the room, given the usage of each disk and what entries will still take of it. It records whether a
// disk is full or critical.
func (d *disks) assess(table diskUsage, tableOwed int64, log diskUsage, logOwed int64) (room int64) {
	room, spare, full, critical := int64(unlimitedBytes), int64(unlimitedBytes), false, false
	include := func(disk diskUsage, owed int64) {
		room = min(room, disk.free-owed)
		critical = critical || disk.free-owed < min(disk.fullBelow/2, criticalBytes)
		recovered := disk.fullBelow + disk.fullBelow/2 // higher, so that the alarm does not flap
		spare = min(spare, disk.free-recovered)
		if d.full.Load() {
			disk.fullBelow = recovered
		}
		full = full || disk.free < disk.fullBelow
	}
	include(table, tableOwed)
	include(log, logOwed)
	d.full.Store(full || critical)
	d.critical.Store(critical)
	d.spare.Store(spare)
	return room
}

// measured returns the room without the entries since the last measurement.
func (d *disks) measured() int64 { return d.budget.ledger.measured.Load() }

// room estimates the current room. It does not block.
func (d *disks) room() int64 { return d.budget.ledger.room() }

// writableBytes returns how much data clients may add through this member. A member of a cluster suspends itself
// before that is exhausted.
func (d *disks) writableBytes() int64 {
	const ample = 4 << 30 // With more room than this, skip d.guards, which takes a lock.
	room := d.room()
	if room > ample || !d.guards() {
		return unlimitedBytes
	}
	return (room - floorBytes/2) / entryCopies
}

// countApplied accounts for applied commands.
func (d *disks) countApplied(bytes int64) { d.count(&d.budget.ledger.appliedSince, bytes) }

func (d *disks) count(since *atomic.Int64, bytes int64) {
	if since.Add(entryCopies*bytes) > max(d.measured(), floorBytes)/measurePart {
		wake.Up(d.due)
	}
}

// admit accounts for a message of another member, and reports whether Raft may process it. It does not block.
func (d *disks) admit(m *raftpb.Message) bool {
	if d.suspended() {
		return false
	}
	appends := m.GetType() == raftpb.MsgApp && len(m.Entries) > 0
	if !appends && m.GetType() != raftpb.MsgProp {
		return true
	}
	var bytes int64
	for _, e := range m.Entries {
		bytes += int64(len(e.GetData()))
	}
	if needed := floorBytes + entryCopies*bytes; d.room() < needed && d.maySuspend() {
		d.suspend(needed + floorBytes)
		return false
	}
	if appends {
		d.backlog.add(m.GetIndex()+1, m.GetIndex()+uint64(len(m.Entries)), bytes, d.replica.LastIndex)
	}
	d.count(&d.budget.ledger.receivedSince, bytes)
	return true
}

// maySuspend reports whether a lack of room suspends this member. Without the autopilot there is no alarm, so all
// members could suspend themselves, and nobody could delete keys.
func (d *disks) maySuspend() bool {
	return d.guards() && !slices.Equal(d.replica.Status().Voters, []uint64{d.id})
}

func (d *disks) suspended() bool { return d.needed.Load() > 0 }

// suspend takes this member out of the consensus until it has the needed room.
func (d *disks) suspend(needed int64) {
	if d.needed.CompareAndSwap(0, needed) {
		d.log.Warn("out of disk space: this member suspends its work in the cluster until there is space; "+
			"run 'kvorum doctor'", "needed-free-bytes", needed)
		wake.Up(d.due)
	}
}

// missingBytes returns how much space must be freed for a suspended member, or 0 if it is not suspended.
func (d *disks) missingBytes() int64 {
	if needed := d.needed.Load(); needed > 0 {
		return max(needed-d.measured(), 1)
	}
	return 0
}
