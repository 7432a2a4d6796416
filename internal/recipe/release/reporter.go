package release

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// outagePause is the delay after a report could not be sent during an outage.
const outagePause = 250 * time.Millisecond

// A reporter keeps one report for each target in the store. A failure to report never delays a target.
type reporter struct {
	follower *Follower
	wake     chan struct{} // capacity 1

	senders map[string]*machines.Sender // by target; owned by run

	mu      sync.Mutex
	reports []machines.Report // by target
}

func newReporter(f *Follower) (*reporter, error) {
	r := &reporter{follower: f, wake: make(chan struct{}, 1), senders: map[string]*machines.Sender{}}
	for _, t := range f.Targets {
		report := machines.Report{Machine: f.Machine, Target: t.Name, Prefixes: t.Prefixes, Tags: f.Tags}
		if err := report.Check(); err != nil {
			return nil, err
		}
		r.reports = append(r.reports, report)
		r.senders[t.Name] = new(machines.Sender)
	}
	return r, nil
}

// set records the result of an attempt.
func (r *reporter) set(index int, s *Snapshot, err error, broken bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	report := &r.reports[index]
	report.Record(s.Revision, s.count, err, broken)
	report.Trying = false
	if p := s.target.participant; p != nil {
		p.Record(report, s.Selection, err, broken)
	}
	wake.Up(r.wake)
}

// after changes a report after a delay, unless cancel is called first. The reporter may be nil.
func (r *reporter) after(delay time.Duration, index int, change func(*machines.Report)) (cancel func()) {
	if r == nil {
		return func() {}
	}
	canceled := false // guarded by r.mu
	timer := time.AfterFunc(delay, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !canceled {
			change(&r.reports[index])
			wake.Up(r.wake)
		}
	})
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		canceled = true
		timer.Stop()
	}
}

// current returns the reports, by target.
func (r *reporter) current() []machines.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.reports)
}

// start sends the reports until stop is called, which withdraws them.
func (r *reporter) start(ctx context.Context, store coord.Store, timeout time.Duration) (stop func()) {
	// A member that hangs must leave time to try another one before a report expires.
	timeout = min(timeout, machines.Interval)
	running, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { r.run(running, store, timeout) })
	return func() {
		cancel()
		wg.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		for _, sender := range r.senders {
			// A rollout takes a report that is left behind for a crash, so this outlasts an election.
			for failover.Transient(sender.Withdraw(ctx, store)) && pause.For(ctx, outagePause) {
			}
		}
	}
}

func (r *reporter) run(ctx context.Context, store coord.Store, timeout time.Duration) {
	for {
		next := machines.Interval
		for i, report := range r.current() {
			if len(report.Prefixes) == 0 {
				continue
			}
			t, sender, sent := r.follower.Targets[i], r.senders[report.Target], time.Now()
			limited, cancel := context.WithTimeout(ctx, timeout)
			err := sender.Send(limited, store, report)
			cancel()
			if ctx.Err() != nil || (failover.Transient(err) && !services.InUse(err)) { // the views report an outage
				next = outagePause
				break
			}
			isConclusive := err == nil || services.InUse(err)
			if isConclusive && t.participant != nil && t.participant.setTitle(title{sent, sender.IsOwner()}) {
				r.follower.Touch(t, 0)
			}
			r.follower.Reported(report, err, sender.OnlyShared())
		}
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		case <-time.After(next):
		}
	}
}
