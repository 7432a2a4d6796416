package server

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// An operator typically changes a file, runs doctor, and restarts the member, so a report must not be much older than
// its request. But a check may hang on a name server or a file server, and a report must arrive within a second. Each
// check therefore has its own goroutine. A report wakes the checks whose results are outdated, waits briefly, and
// otherwise uses their previous results.

const (
	riskAge    = 2 * time.Second        // age from which a report repeats a check, unless that is expensive
	reportWait = 300 * time.Millisecond // how long a report waits for checks
)

// A riskCheck looks for one class of mistakes.
type riskCheck struct {
	find     func(context.Context) []health.Risk
	delay    time.Duration // before the first run
	interval time.Duration // between runs without a report
	maxAge   time.Duration // how long reports reuse a result without risks

	// logOnly omits the results from reports, because the reporting member derives them from the facts.
	logOnly bool

	wake chan struct{}               // capacity 1
	last atomic.Pointer[checkResult] // nil unless the check has run and is still running
}

type checkResult struct {
	risks    []health.Risk
	time     time.Time
	replaced chan struct{} // closed when there is a newer result
}

// outlook runs the checks for what this member would meet after a restart or as the leader, and logs their findings.
type outlook struct {
	checks []*riskCheck
	name   string // of this member
	log    *slog.Logger
}

func newOutlook(checks []*riskCheck, name string, metrics *metric.Registry, log *slog.Logger) *outlook {
	for _, c := range checks {
		c.wake = make(chan struct{}, 1)
	}
	metrics.GaugeFunc("kvorum_server_risks", "Mistakes that would take effect when this member restarts or leads.", func() (n float64) {
		for _, c := range checks {
			if r := c.last.Load(); r != nil {
				n += float64(len(r.risks))
			}
		}
		return n
	})
	return &outlook{checks, name, log}
}

// run runs the checks until ctx ends.
func (o *outlook) run(ctx context.Context) {
	var running sync.WaitGroup
	for _, c := range o.checks {
		running.Go(func() { o.repeat(ctx, c) })
	}
	running.Wait()
}

func (o *outlook) repeat(ctx context.Context, c *riskCheck) {
	defer c.last.Store(nil)
	if !pause.For(ctx, c.delay) {
		return
	}
	ticker := time.NewTicker(c.interval)
	defer ticker.Stop()
	for before := (&checkResult{replaced: make(chan struct{})}); ; {
		r := &checkResult{risks: c.find(ctx), time: time.Now(), replaced: make(chan struct{})}
		if ctx.Err() != nil {
			return
		}
		o.logChanges(before.risks, r.risks)
		c.last.Store(r)
		close(before.replaced)
		before = r
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-ticker.C:
		}
	}
}

// logChanges compares only the kinds, because details may contain sizes and times.
func (o *outlook) logChanges(before, now []health.Risk) {
	lacking := func(in, from []health.Risk) []health.Risk {
		return slices.DeleteFunc(slices.Clone(from), func(r health.Risk) bool {
			return slices.ContainsFunc(in, func(other health.Risk) bool { return other.Kind == r.Kind && other.Peer == r.Peer })
		})
	}
	for _, r := range lacking(before, now) {
		t := r.Finding(o.name)
		o.log.Warn(t.Title, "finding", t.ID, "advice", t.Text)
	}
	for _, r := range lacking(now, before) {
		o.log.Info("a finding has ended", "finding", r.Finding(o.name).ID)
	}
}

// report returns the current risks. It blocks for at most reportWait.
func (o *outlook) report() (all []health.Risk) {
	var outdated []*checkResult
	for _, c := range o.checks {
		r := c.last.Load()
		if r == nil || c.logOnly {
			continue
		}
		if age := time.Since(r.time); age >= c.maxAge || (len(r.risks) > 0 && age >= riskAge) {
			outdated = append(outdated, r)
			select {
			case c.wake <- struct{}{}:
			default: // already woken
			}
		}
	}
	waiting, cancel := context.WithTimeout(context.Background(), reportWait)
	defer cancel()
	for _, r := range outdated {
		select {
		case <-r.replaced:
		case <-waiting.Done():
		}
	}
	for _, c := range o.checks {
		if r := c.last.Load(); r != nil && !c.logOnly {
			all = append(all, r.risks...)
		}
	}
	return all
}
