package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A store refuses writes at several sizes, its limits: new jobs at a share of the quota, and all writes at the quota or when the disks
// are full. History that is older than KeptHistory must not take the store to any of them.
//
// The simple design compacts whenever the store is large. But a compaction cannot be undone, and if the current keys fill the store, it
// erases the history without preventing a refusal. So the leader measures the size that would remain, and considers only the lowest
// limit above that. It compacts shortly before the store reaches that limit. A burst may still get there first; those writes wait for
// the compaction. The quotas of prefixes need none, since they do not count old history.

const (
	// KeptHistory is the history that always stays, for watchers, backups and standbys that reconnect.
	KeptHistory = 5 * time.Minute

	// ageStep is how often more history becomes old. Each step can cause a visit to all keys.
	ageStep = 5 * time.Second
)

// HistoryAge finds the history that is older than KeptHistory. The zero value is ready for use.
type HistoryAge struct {
	previous, jumped time.Time
	jump             time.Duration
}

// OldUpto returns the newest revision that is old, or 0. Call it every few seconds. It does not count the time by which the clock
// has been set forward, until that was KeptHistory ago.
func (h *HistoryAge) OldUpto(view *state.View, now time.Time) (state.Revision, error) {
	if jump := jumpSince(h.previous, now); !h.previous.IsZero() && jump > time.Second {
		h.jump, h.jumped = h.jump+jump, now
	} else if now.Sub(h.jumped) > KeptHistory {
		h.jump = 0
	}
	h.previous = now
	return revisionOlderThan(view, now, KeptHistory+h.jump+now.Sub(now.Truncate(ageStep)))
}

// limitsOf returns the sizes at which a store with a quota refuses some writes.
func limitsOf(settings AutopilotSettings) []int64 {
	quota := settings.QuotaBytes
	if quota <= 0 {
		return nil
	}
	return []int64{quota / 100 * keyspace.JobsPercent, max(quota/2, quota-settings.RequestBytesMax), quota}
}

// compactionSize returns the size at which a store is compacted, if some bytes would remain. It is false if a compaction would
// bring it below none of the limits. The size is an eighth below the limit, or halfway there if less room is left.
func compactionSize(limits []int64, remains int64) (size int64, helps bool) {
	limits = slices.DeleteFunc(slices.Clone(limits), func(limit int64) bool { return limit <= remains })
	if len(limits) == 0 {
		return 0, false
	}
	limit := slices.Min(limits)
	return max(limit-limit/8, (remains+limit+1)/2), true
}

// earlyRevision returns the revision at which to compact a store of some size now, or 0. It keeps half of the history if that
// leaves enough room.
func earlyRevision(view *state.View, size int64, limits []int64) state.Revision {
	from, old := max(view.Compacted, 1), view.OldHistory()
	if old <= from {
		return 0
	}
	// With no history remaining, the compaction would be due soonest. That check needs no measurement.
	if due, helps := compactionSize(limits, size-view.HistoryBytes()); !helps || size < due {
		return 0
	}
	remains := size - view.OldBytes()
	due, helps := compactionSize(limits, remains)
	if !helps || size < due {
		return 0
	}
	if half := from + (view.Revision-from+1)/2; half < old && size-view.Freeable(half) <= due-(due-remains)/4 {
		return half
	}
	return old
}

// compactEarly compacts old history if the store is approaching one of its limits.
func (s Space) compactEarly(ctx context.Context, term state.Term, size int64, limits []int64) {
	view := s.View()
	if view.ReadOnly() != nil || s.Swept() < view.Compacted { // the size still includes what the last compaction will free
		return
	}
	at := earlyRevision(view, size, limits)
	if at == 0 {
		return
	}
	switch err := s.Propose(ctx, state.Command{Kind: state.Compact, Term: term, Request: &pb.CompactionRequest{Revision: int64(at)}}); {
	case err == nil:
		s.did(ctx, term, CompactEarly, "Old history was compacted to make room", fmt.Sprintf("The history now begins at revision %d.", at))
	case ctx.Err() == nil && !errors.Is(err, fault.Compacted):
		s.Log.Warn("autopilot: could not compact the history", "error", err)
	}
}
