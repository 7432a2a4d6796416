package leader

import (
	"context"
	"errors"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Compaction removes old history, by age or by number of revisions. When revisions were
// made is known from the timestamps of all leaders: see Timeline.
type Compaction struct {
	Period    time.Duration // how long history is kept
	Revisions int64         // number of revisions to keep; used if Period is 0

	View    func() *state.View
	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

const (
	revisionsInterval = 5 * time.Minute // time between compactions by number of revisions
	periodIntervalMax = time.Hour       // maximum time between compactions by age
	periodRetries     = 10              // retries per interval after a compaction by age has failed
)

// Run is the task that compacts the history.
func (c Compaction) Run(ctx context.Context, term state.Term) error {
	if c.Period > 0 {
		return c.byTime(ctx, term)
	}
	return c.byRevisions(ctx, term)
}

func (c Compaction) byRevisions(ctx context.Context, term state.Term) error {
	// The first revision after the previous compaction shows when that ran, whichever member led.
	view, delay := c.View(), revisionsInterval
	previous, _, err := view.TimeOf(max(view.Compacted, 1) + state.Revision(c.Revisions) + 1)
	if err != nil {
		return err
	}
	if previous != 0 {
		delay -= time.Since(time.UnixMilli(previous)).Abs()
	}
	for ; pause.For(ctx, delay); delay = revisionsInterval {
		c.compact(ctx, term, c.View().Revision-state.Revision(c.Revisions))
	}
	return ctx.Err()
}

// byTime compacts once per interval. A compaction cannot be undone, so it does not rely on a single reading of the
// clock: see overdue and jumpSince.
func (c Compaction) byTime(ctx context.Context, term state.Term) error {
	interval := min(c.Period, periodIntervalMax)
	ticker := time.NewTicker(max(interval/periodRetries, 1))
	defer ticker.Stop()
	previous := time.Now()
	at, err := c.overdue(previous, interval)
	if err != nil {
		return err
	}
	c.compact(ctx, term, at)
	for due := periodRetries; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		if due--; due > 0 {
			continue
		}
		now := time.Now()
		at, err := revisionOlderThan(c.View(), now, c.Period+jumpSince(previous, now))
		if err != nil {
			return err
		}
		if c.compact(ctx, term, at) {
			due, previous = periodRetries, now
		}
	}
}

// jumpSince returns how far the time of day was set forward between two readings.
func jumpSince(previous, now time.Time) time.Duration {
	return max(0, now.Round(0).Sub(previous)-now.Sub(previous)) // Round strips the monotonic clock
}

// overdue returns the revision at which a new leader compacts at once, because history has outlived the retention by a
// whole interval. Otherwise it returns 0.
//
// A new leader's clock may be wrong, so age is measured only up to the previous leader's last timestamp. In case that
// timestamp is wrong too, at most two intervals of history are removed. This still keeps up if every term is shorter
// than an interval.
func (c Compaction) overdue(now time.Time, interval time.Duration) (state.Revision, error) {
	view := c.View()
	stamped, _ := view.Timestamp()
	age := c.Period + max(0, now.Sub(time.UnixMilli(stamped)))
	expired, err := revisionOlderThan(view, now, age+interval)
	if err != nil || expired <= max(view.Compacted, 1) {
		return 0, err
	}
	oldest, until, err := view.TimeOf(max(view.Compacted, 1) + 1)
	if err != nil {
		return 0, err
	}
	at, err := revisionOlderThan(view, now, max(age, now.Sub(time.UnixMilli(oldest))-2*interval))
	return max(at, min(until, expired)), err
}

// revisionOlderThan returns the newest revision that is known to be at least age old, or 0.
func revisionOlderThan(view *state.View, now time.Time, age time.Duration) (state.Revision, error) {
	if age < 0 { // the caller's sum of durations has overflowed
		return 0, nil
	}
	earliest, _, err := state.Clock{View: view, Now: now.UnixMilli()}.RevisionsAt(now.Add(-age).UnixMilli())
	return earliest, err
}

// compact compacts the history at a revision. It returns false if that has to be
// repeated.
func (c Compaction) compact(ctx context.Context, term state.Term, at state.Revision) bool {
	if at <= max(c.View().Compacted, 1) {
		return true
	}
	if c.View().ReadOnly() != nil {
		return false
	}
	err := c.Propose(ctx, state.Command{Kind: state.Compact, Term: term, Request: &pb.CompactionRequest{Revision: int64(at)}})
	if err != nil && !errors.Is(err, fault.Compacted) {
		if ctx.Err() == nil {
			c.Log.Warn("failed auto compaction", "revision", at, "error", err)
		}
		return false
	}
	c.Log.Info("completed auto compaction", "revision", at)
	return true
}
