package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// maintenance removes compacted versions from the table, makes it durable, defragments it, and frees memory.
type maintenance struct {
	*node
	applied    *applied
	budget     *diskBudget
	metrics    *metrics
	sweepBatch int           // revisions removed in one step
	sweepRest  time.Duration // pause between these steps
	swept      wake.Notifier // a sweep has ended
}

// sweep removes superseded versions after each compaction, in small steps.
func (t *maintenance) sweep(ctx context.Context) error {
	began, last := time.Now(), t.machine.Swept()
	for {
		step := time.Now()
		more, err := t.machine.Sweep(t.sweepBatch)
		if err != nil {
			return fmt.Errorf("sweep: %w", err)
		}
		t.metrics.compactionStep.Observe(milliseconds(step))
		if more {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(t.sweepRest):
			}
			continue
		}
		t.swept.Broadcast()
		if swept := t.machine.Swept(); swept != last {
			last = swept
			t.metrics.compactionTime.Observe(milliseconds(began))
			t.metrics.lastCompaction.Set(time.Now().Unix())
			t.log.Info("finished scheduled compaction", "compact-revision", swept, "took", time.Since(began))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.applied.compacted:
		}
		began = time.Now()
	}
}

// waitSwept returns when everything that was superseded before a compaction at
// rev is removed.
func (t *maintenance) waitSwept(ctx context.Context, rev state.Revision) error {
	for {
		changed := t.swept.Next()
		if t.machine.Swept() >= rev {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// flush makes the table durable when applied.flush asks for it, so that the log
// can be truncated.
func (t *maintenance) flush(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.applied.flush:
		}
		t.applied.flushing.Store(t.applied.unflushed.Swap(0))
		began := time.Now()
		if err := t.machine.Flush(); err != nil {
			return fmt.Errorf("flush: %w", err)
		}
		t.applied.flushing.Store(0)
		t.metrics.commitSeconds.Observe(time.Since(began).Seconds())
	}
}

func milliseconds(since time.Time) float64 {
	return float64(time.Since(since)) / float64(time.Millisecond)
}

func (t *maintenance) defragment(ctx context.Context) error {
	began := time.Now()
	t.metrics.defragmenting.Add(1)
	defer t.metrics.defragmenting.Add(-1)
	err := t.machine.Defragment(ctx)
	t.metrics.defragSeconds.Observe(time.Since(began).Seconds())
	if errors.Is(err, state.ErrNoRoom) {
		// Estimate the missing space: no step of a defragmentation writes more than the size of the live data.
		data, _ := t.machine.Size()
		missing := max(min(data, t.machine.DiskBytes())-t.budget.spare(), floorBytes)
		return &fault.Fault{Code: fault.ResourceExhausted, Text: fmt.Sprintf(
			"kvorum: not enough disk space to finish the defragmentation: free up to %d MiB, and try again", mebibytes(missing))}
	}
	return err
}

// reclaim defragments the table if that frees at least threshold bytes.
func (t *maintenance) reclaim(ctx context.Context, threshold int64) error {
	total, _ := t.machine.Size()
	free := t.machine.DiskBytes() - total
	if free < threshold {
		t.log.Info("Skipping defragmentation", "free-bytes", free, "threshold-bytes", threshold)
		return nil
	}
	t.log.Info("defragmenting", "free-bytes", free, "threshold-bytes", threshold)
	err := t.defragment(ctx)
	if f := fault.Of(err); f != nil && f.Code == fault.ResourceExhausted { // a full disk must not prevent the start
		t.log.Warn("could not defragment the store", "error", err)
		return nil
	}
	return err
}

// ageHistory tells the state machine which history is old, until ctx ends. None is unless the leader would compact it early.
func (t *maintenance) ageHistory(ctx context.Context, settings func() leader.AutopilotSettings) {
	var age leader.HistoryAge
	for running := true; running; running = pause.For(ctx, time.Second) {
		if s := settings(); s.Off || !s.CompactsEarly {
			t.machine.SetOldHistory(0)
		} else if upto, err := age.OldUpto(t.view(), time.Now()); err == nil { // the table reports its own damage
			t.machine.SetOldHistory(upto)
		}
	}
}
