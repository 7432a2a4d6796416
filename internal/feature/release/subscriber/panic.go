package subscriber

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/system/pause"
)

var errPanicked = errors.New("its process has panicked")

// during sends the reports while follow runs. It then withdraws them, unless a panic has ended follow.
func (r *reporter) during(ctx context.Context, store kvstore.Store, timeout time.Duration, follow func() error) error {
	// A member that hangs must leave time to try another one before a report expires.
	timeout = min(timeout, machines.Interval)
	running, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { r.run(running, store, timeout) })
	hasPanicked := true // unless follow returns
	defer func() {
		cancel()
		wg.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		if hasPanicked {
			r.reportPanic(ctx, store.WithoutSlots())
		} else {
			r.withdraw(ctx, store)
		}
	}()
	err := follow()
	hasPanicked = r.subscriber.HasPanicked != nil && r.subscriber.HasPanicked()
	return err
}

// reportPanic replaces the withdrawal of the reports, which a rollout would take for an orderly stop. Just leaving them would
// not do either: a tolerance covers a machine that falls silent. Both the subscriber and run must have ended.
func (r *reporter) reportPanic(ctx context.Context, store kvstore.Store) {
	for i, report := range r.current() {
		if len(report.Prefixes) == 0 {
			continue
		}
		// Only a report without an error of its own is listed as silent.
		report.Error, report.Broken, report.Trying = "", false, false
		if last := r.subscriber.Targets[i].last; last.IsCandidate() {
			report.Trial = last.Trial(errPanicked, true)
		}
		for failover.Transient(r.senders[report.Target].Send(ctx, store, report)) && pause.For(ctx, outagePause) {
		}
	}
}
