package member

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	reclaimRetry = 15 * time.Second // delay after a failure, such as a defragmentation that did not fit
	eraseTimeout = 2 * time.Second  // time limit for applying the last entries of the log
)

// reclaimer frees space while a disk is almost full. The log and the table usually shrink as a side effect of further
// writes, but those are rejected now.
type reclaimer struct {
	*node
	disks      *disks
	defragment func(context.Context) error

	// Owned by Run.
	swept   state.Revision // the last compaction whose space was reclaimed
	erased  state.Index    // the entry up to which the log was last erased
	retryAt time.Time
}

// Run reclaims space until ctx ends.
func (r *reclaimer) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.disks.short:
		}
		if err := r.reclaim(ctx); err != nil && ctx.Err() == nil {
			r.log.Warn("could not free space on a disk that is almost full", "error", err)
			r.retryAt = time.Now().Add(reclaimRetry)
		}
		pause.For(ctx, 100*time.Millisecond)
	}
}

func (r *reclaimer) reclaim(ctx context.Context) error {
	d := r.disks
	d.budget.removeDeferred()
	// Never erase a witness's log, which may hold the only other copy of a write. Also give up if there is almost no
	// room, because the steps below must write before they free space.
	if r.witness || d.room() < floorBytes/4 {
		return nil
	}
	swept := r.machine.Swept()
	compacted := swept > r.swept && time.Now().After(r.retryAt)
	if compacted || d.critical.Load() || d.suspended() {
		if err := r.eraseLog(ctx); err != nil {
			return err
		}
	}
	if !compacted {
		return nil
	}
	if err := r.defragment(ctx); err != nil {
		return err
	}
	r.swept = swept
	return nil
}

// eraseLog removes the files of the log, including those kept for reuse. Entries that followers need stay in memory.
//
// The log may end in entries that are not known to be committed. A suspended member drops all Raft messages, so it
// cannot apply them before it has freed space. Only the files with those entries stay.
func (r *reclaimer) eraseLog(ctx context.Context) error {
	if r.view().Index == r.erased {
		return nil
	}
	cut, err := r.replica.CutLog(ctx)
	if err != nil {
		return err
	}
	pause.Until(ctx, 5*time.Millisecond, eraseTimeout, func() bool { return uint64(r.view().Index) >= cut.Last })
	applied := r.view().Index
	if err := r.machine.Flush(); err != nil {
		return err
	}
	r.erased = min(applied, state.Index(cut.Last)) // Later entries are in the new file.
	if uint64(applied) < cut.Last {
		return r.replica.EraseDurableLog(ctx)
	}
	return r.replica.EraseLog(ctx, cut)
}
