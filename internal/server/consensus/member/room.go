package member

import "sync/atomic"

// roomLedger estimates the room of a member (see disks) between two measurements. Entries and compactions spend the
// same room, and a measurement may be late. So each records here what it takes, and the other sees that at once.
type roomLedger struct {
	measured atomic.Int64 // the room at the last measurement, or less if a compaction has found less since
	owed     atomic.Int64 // the space that accepted entries were still to take at the last measurement

	// Disk bytes taken by entries received and applied since the last measurement. A follower counts each entry in
	// both.
	receivedSince, appliedSince atomic.Int64
}

// update replaces the estimate by the results of measure. The counts of entries are reduced last, and readers load them
// first, so that no entry is missing from the estimate meanwhile.
func (l *roomLedger) update(measure func() (room, owed int64)) {
	received, applied := l.receivedSince.Load(), l.appliedSince.Load()
	room, owed := measure()
	l.measured.Store(room)
	l.owed.Store(owed)
	l.receivedSince.Add(-received)
	l.appliedSince.Add(-applied)
}

func (l *roomLedger) recent() int64 { return max(l.receivedSince.Load(), l.appliedSince.Load()) }

// room estimates the current room.
func (l *roomLedger) room() int64 {
	recent := l.recent()
	return l.measured.Load() - recent
}

// pending estimates the space that accepted entries will still take.
func (l *roomLedger) pending() int64 {
	recent := l.recent()
	return l.owed.Load() + recent
}

// limit records that the disk of the table has only so many free bytes left.
func (l *roomLedger) limit(free int64) {
	room := free - l.owed.Load()
	for old := l.measured.Load(); room < old && !l.measured.CompareAndSwap(old, room); {
		old = l.measured.Load()
	}
}
