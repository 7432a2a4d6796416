package subscriber

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// outagePause is the delay after a report could not be sent during an outage.
const outagePause = 250 * time.Millisecond

// A reporter keeps one report for each target in the store. A failure to report never delays a target.
type reporter struct {
	subscriber *Subscriber
	wake       chan struct{} // capacity 1

	// Owned by run.
	senders     map[string]*machines.Sender // by target
	keeper      txn.Keeper
	releaseSlot func() // releases the admission slot for the next call of send; nil without one

	mu      sync.Mutex
	reports []machines.Report // by target
}

func newReporter(f *Subscriber) (*reporter, error) {
	r := &reporter{subscriber: f, wake: make(chan struct{}, 1), senders: map[string]*machines.Sender{}}
	for _, t := range f.Targets {
		report := machines.Report{Machine: f.Machine, Target: t.Name, Prefixes: t.Prefixes, Tags: f.Tags, ReadsLists: true}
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

// withdraw removes the reports. A rollout takes one that is left behind for a crash, so this outlasts an election.
func (r *reporter) withdraw(ctx context.Context, store kvstore.Store) {
	for _, sender := range r.senders {
		for failover.Transient(sender.Withdraw(ctx, store)) && pause.For(ctx, outagePause) {
		}
	}
}

// run writes the reports whenever they change, and leaves them to the client's heartbeat in between.
func (r *reporter) run(ctx context.Context, store kvstore.Store, timeout time.Duration) {
	r.keeper.Store = store
	defer r.keeper.Drop()
	var confirmed time.Time // of the last renewal; zero unless only the reports have changed since the last attempt
	r.releaseSlot = store.AwaitSlot(ctx)
	for ctx.Err() == nil {
		if r.keeper.IsLost() && r.releaseSlot == nil {
			wake.Up(r.wake)
			r.awaitChange(ctx, store, nil) // no report is stored
		}
		reports := r.current()
		if slices.ContainsFunc(reports, machines.Report.HasFailed) { // if that cannot be written, the machine must fall silent
			r.keeper.Drop()
		}
		held, again := r.send(failover.Background(ctx), store, store.BackgroundTimeout(timeout), reports, confirmed)
		confirmed = time.Time{}
		if again > 0 {
			select {
			case <-ctx.Done():
			case <-r.wake:
			case <-time.After(again):
			}
			continue
		}
		confirmed = r.keep(ctx, store, held, reports)
	}
}

// send writes the reports. It returns their holding, or else the delay of the next attempt.
func (r *reporter) send(
	ctx context.Context, store kvstore.Store, timeout time.Duration, reports []machines.Report, confirmed time.Time,
) (held heartbeat.Holding, again time.Duration) {
	held = heartbeat.Holding{Period: machines.Interval, Renewed: time.Now()}
	if r.releaseSlot != nil {
		defer r.releaseSlot()
		store, r.releaseSlot = store.WithoutSlots(), nil
	}
	write := (*machines.Sender).Send
	if r.keeper.IsCarried() && !confirmed.IsZero() {
		write, held.Renewed = (*machines.Sender).Amend, confirmed
	}
	for i, report := range reports {
		if len(report.Prefixes) == 0 {
			continue
		}
		sender := r.senders[report.Target]
		sender.MayRead = r.subscriber.MayRead // it may have been set after Prepare
		err := write(sender, ctx, store.WithCallTimeout(timeout), report)
		isOutage := failover.Transient(err) && !failover.Misdirected(err) && !services.InUse(err)
		if ctx.Err() != nil || isOutage { // the views report an outage
			return held, outagePause + store.Budget.Spend(machines.Interval)
		}
		if err == nil || services.InUse(err) {
			r.setTitle(r.subscriber.Targets[i], held.Renewed)
		}
		if err != nil {
			r.keeper.Drop()
			again = machines.Interval
		}
		held.Parts = append(held.Parts, sender.Holdings()...)
		r.subscriber.Reported(report, err, sender.OnlyShared())
	}
	return held, again
}

// keep returns when the stored reports have to be sent again. If that is only because they have changed, it returns the
// time of their last confirmed renewal.
func (r *reporter) keep(ctx context.Context, store kvstore.Store, held heartbeat.Holding, stored []machines.Report) time.Time {
	ctx, cancel := context.WithCancel(ctx)
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	waiting.Go(func() {
		r.awaitChange(ctx, store, stored)
		cancel()
	})
	r.keeper.Keep(ctx, held, nil, func(result heartbeat.Result) bool {
		for _, t := range r.subscriber.Targets {
			if len(t.Prefixes) > 0 && !r.senders[t.Name].IsCurrent(result.Authentication) {
				return false
			}
			r.setTitle(t, result.Sent)
		}
		held.Renewed = result.Sent
		return true
	})
	if ctx.Err() == nil {
		return time.Time{}
	}
	return held.Renewed
}

// awaitChange returns when reports that differ from the stored ones are due, or when ctx ends.
func (r *reporter) awaitChange(ctx context.Context, store kvstore.Store, stored []machines.Report) {
	var deferring sync.WaitGroup
	defer deferring.Wait()
	ctx, due := context.WithCancel(ctx)
	defer due()
	for isDeferred := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		switch reports := r.current(); {
		case reflect.DeepEqual(reports, stored): // as after each health check of a candidate
		case slices.ContainsFunc(reports, machines.Report.HasFailed), slices.ContainsFunc(r.subscriber.Targets, isCanary):
			return
		case !isDeferred:
			// All machines receive a change at once. If they reported at once too, they would delay its delivery.
			isDeferred = true
			deferring.Go(func() {
				r.releaseSlot = store.AwaitSlot(ctx)
				due()
			})
		}
	}
}

func isCanary(t *Target) bool { return t.participant != nil && t.participant.isCanary() }

// setTitle records who has owned the report of a target when a heartbeat was sent.
func (r *reporter) setTitle(t *Target, sent time.Time) {
	if t.participant != nil && t.participant.setTitle(title{sent, r.senders[t.Name].IsOwner()}) {
		r.subscriber.Touch(t, 0)
	}
}
