package gate

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// space keeps writes within the storage quota, and rejects those that an alarm forbids.
type space struct {
	// Immutable.
	backend Backend
	follow  string // see Options.Follow
	disk    disk   // nil: the backend does not know its free space

	reserved atomic.Int64 // the most that the writes in progress add to the disk
}

// disk is an optional part of a Backend.
type disk interface {
	// WritableBytes returns how much data clients may add before the disk is exhausted. It does not block.
	WritableBytes() int64
}

// checkAlarms returns the refusal of a write that adds some bytes to the disk. Deletions and compactions are admitted
// while space is exhausted, since they end that alarm.
func (s *space) checkAlarms(adds int64) error {
	view := s.backend.View()
	// A cluster that follows already refuses writes when it applies them: this member may not
	// know yet that it was promoted.
	if s.follow != "" && view.Follow().Source == "" && view.Empty() {
		return fault.ReadOnly(s.follow) // it begins to follow as soon as there is a leader
	}
	corrupt := func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT }
	if view.Alarmed(pb.AlarmType_CORRUPT) && slices.ContainsFunc(alarmsOf(s.backend), corrupt) {
		return fault.Corrupt
	}
	if adds > 0 && view.Alarmed(pb.AlarmType_NOSPACE) {
		return fault.NoSpace
	}
	return nil
}

// room says whether a write fits into the storage quota.
type room int

const (
	enoughRoom   room = iota
	reservedRoom      // it fits only if the writes in progress turn out smaller than their estimates
	noRoom
)

// roomFor returns the room for a write that adds some bytes to the disk. A negative quota means no limit.
func (s *space) roomFor(adds, quota int64) room {
	if adds == 0 || quota < 0 {
		return enoughRoom
	}
	total, _ := s.backend.Size()
	switch {
	case total+adds >= quota:
		return noRoom
	case total+adds+s.reserved.Load() >= quota:
		return reservedRoom
	}
	return enoughRoom
}

// awaitCompaction waits for up to a timeout until a write fits into the storage quota, if only old history is in its way. The leader
// compacts that within about a second.
func (s *space) awaitCompaction(ctx context.Context, adds, quota int64, timeout time.Duration) {
	const interval = 20 * time.Millisecond
	pause.Until(ctx, interval, timeout, func() bool {
		total, _ := s.backend.Size()
		return total+adds < quota || s.recentSize()+adds >= quota
	})
}

// recentSize returns the size of the store without its old history. It may take time for each key.
func (s *space) recentSize() int64 {
	old := s.backend.View().OldBytes() // first, so that a concurrent sweep cannot make the result too high
	total, _ := s.backend.Size()
	return total - old
}

// countsQueueHistory reports whether finished jobs count towards the quota of their queue in a store of some size. Workers are stopped last, at 90 %
// of the storage quota, because they drain the queue.
func countsQueueHistory(total, quota int64, byWorker bool) bool {
	if byWorker {
		return quota > 0 && total >= quota/10*9
	}
	return health.QueueHistoryCounts(total, quota)
}

// diskRoomFor is roomFor for the free space of this member's disk. The writes in progress precede an alarm in the log,
// so they may use only half of it.
func (s *space) diskRoomFor(adds int64) room {
	if adds == 0 || s.disk == nil {
		return enoughRoom
	}
	writable, reserved := s.disk.WritableBytes(), s.reserved.Load()
	switch {
	case adds > writable:
		return noRoom
	case reserved > 0 && reserved+adds > writable/2:
		return reservedRoom
	}
	return enoughRoom
}

// alarm returns the command that is proposed instead of a write without room. It stops the writes of all members:
// they do not fill up at the same moment, and one that could not apply what the others apply would have to be rebuilt.
func (s *space) alarm() state.Command {
	return state.Command{Kind: state.Alarm, Principal: state.Cluster, Request: &pb.AlarmRequest{
		Action:   pb.AlarmRequest_ACTIVATE,
		MemberID: uint64(s.backend.Status().Member),
		Alarm:    pb.AlarmType_NOSPACE,
	}}
}
