package view

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/base/longlock"
	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

var errBehind = errors.New("the watch does not keep up with the store")

// A follower is the watcher of one session of a view.
//
// The feed's goroutines call it directly. Each heartbeat concerns all views of a client, and waking a goroutine for each of
// them would cost more than the heartbeat itself.
type follower struct {
	// Immutable after join.
	options Options
	store   coord.Store
	first   position // the position at which the watch starts
	feed    *feed
	id      int64
	failed  chan error  // capacity 1: the result of the step that has failed
	again   *time.Timer // triggers catchUp; stopped without a target

	revision atomic.Int64 // the revision of the copy; written with mu held

	mu        longlock.Mutex // held during each step, and so while the callbacks of options run; protects all below
	ended     bool
	lineageID lineage.ID
	created   bool
	target    *check        // the check whose revision the copy must reach, or nil
	waited    time.Duration // time spent on the target since the last event
	deferred  *check        // the latest check that has arrived meanwhile, or nil
	isEager   bool          // Options.Probe has delivered meanwhile
}

func newFollower(store coord.Store, o Options, at position) *follower {
	f := &follower{options: o, store: store, first: at, lineageID: at.ID, failed: make(chan error, 1), again: time.NewTimer(time.Hour)}
	f.again.Stop()
	f.revision.Store(at.Revision)
	return f
}

// step calls do unless the follower has ended. An error ends it.
func (f *follower) step(do func() error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.ended {
		return
	}
	if err := do(); err != nil {
		f.ended = true
		f.failed <- err
	}
}

// run returns when a step or the feed fails, or ctx ends. No callback runs afterwards.
func (f *follower) run(ctx context.Context) error {
	err := f.await(ctx)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ended = true
	f.again.Stop()
	select {
	case err = <-f.failed: // a callback's error must not be lost to a failure of the feed
	default:
	}
	if err == ErrReplaced || err == errBehind {
		f.feed.cancel(err) // the stream may belong to the former store, or be stuck
	}
	return err
}

func (f *follower) await(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-f.feed.ctx.Done():
			return context.Cause(f.feed.ctx)
		case err := <-f.failed:
			return err
		case <-f.options.Probe:
			f.step(func() error { f.isEager = true; return f.proceed() })
		case <-f.again.C:
			f.step(func() error { return f.catchUp(ctx) })
		}
	}
}

// report passes an error that does not end the session to Options.Failed.
func (f *follower) report(err error) {
	f.step(func() error {
		if f.options.Failed == nil {
			return nil
		}
		if err := f.options.Failed(err); err != nil {
			return stop{err}
		}
		return nil
	})
}

// post passes the result of a probe to the follower, which confirms it once the copy has reached it.
func (f *follower) post(c check) {
	f.step(func() error {
		if f.deferred != nil {
			c.store.ID = cmp.Or(c.store.ID, f.deferred.store.ID)
		}
		f.deferred = &c
		return f.proceed()
	})
}

// proceed takes up what has waited for the target, unless there still is one.
func (f *follower) proceed() error {
	if f.target != nil {
		return nil
	}
	if f.isEager {
		f.isEager = false
		wake.Up(f.feed.early)
	}
	c := f.deferred
	if c == nil {
		return nil
	}
	f.deferred = nil
	return f.aimAt(c)
}

// aimAt makes a check the target, unless it shows that the store is another one.
func (f *follower) aimAt(c *check) error {
	if c.err != nil {
		return c.err
	}
	if !c.store.Continues(lineage.Position{Cluster: f.first.Cluster, ID: f.lineageID, Revision: c.seen}) {
		return ErrReplaced
	}
	f.lineageID, f.target = cmp.Or(f.lineageID, c.store.ID), c
	if revision := f.revision.Load(); revision >= c.store.Revision {
		return f.apply(Update{Revision: revision})
	}
	f.again.Reset(progressInterval)
	f.waited = progressInterval
	return nil
}

// catchUp tries to show that no change of the range lies between the copy and the target.
func (f *follower) catchUp(ctx context.Context) error {
	if f.target == nil { // it was reached after the timer had fired
		return nil
	}
	timeout := f.store.BackgroundTimeout(f.options.Timeout)
	if f.waited > timeout {
		return errBehind
	}
	// The delay doubles, so that many clients do not add to the load of a member that is already slow.
	delay := min(progressInterval+f.waited, time.Second, timeout+time.Millisecond-f.waited)
	f.again.Reset(delay)
	f.waited += delay
	if !f.created || f.feed.requestProgress() {
		return nil
	}
	if f.options.Load != nil { // it must receive every event, so only events advance it
		f.dropTarget()
		return f.apply(Update{Revision: f.revision.Load()})
	}
	same, err := f.isUnchanged(ctx, f.revision.Load(), f.target.store.Revision)
	if err != nil || !same {
		return err
	}
	return f.apply(Update{Revision: f.target.store.Revision})
}

// isUnchanged reports whether the range has the same keys at two revisions. If no key is newer than the first, only a
// deletion can make them differ, and that changes their number.
func (f *follower) isUnchanged(ctx context.Context, since, until int64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, f.options.Timeout)
	defer cancel()
	newer := subject{key: f.options.Key, end: f.options.End}.newerThan(since)
	newer.Revision = until
	now, err := f.store.KV.Range(ctx, newer)
	if err != nil || len(now.Kvs) > 0 {
		return false, err
	}
	then, err := f.store.KV.Range(ctx, &pb.RangeRequest{Key: newer.Key, RangeEnd: newer.RangeEnd, Revision: since, CountOnly: true})
	return then.GetCount() == now.Count, err
}

func (f *follower) handle(r *pb.WatchResponse) error {
	switch {
	case r.CompactRevision != 0:
		return rpctypes.ErrCompacted
	case r.Canceled:
		return cancelError(r.CancelReason)
	case r.Created:
		f.created = true
	case len(r.Events) > 0:
		f.waited = 0
		// isUnchanged may have advanced the copy beyond a key that was created and deleted again.
		first := slices.IndexFunc(r.Events, func(e *mvccpb.Event) bool { return e.Kv.ModRevision > f.revision.Load() })
		if first >= 0 {
			return f.apply(Update{Revision: r.Events[len(r.Events)-1].Kv.ModRevision, Events: r.Events[first:], Header: r.Header})
		}
	case f.created && r.Header.GetRevision() > f.revision.Load():
		return f.apply(Update{Revision: r.Header.Revision})
	}
	return nil
}

func (f *follower) apply(u Update) error {
	f.revision.Store(u.Revision)
	if err := f.options.Apply(u); err != nil {
		return stop{err}
	}
	if f.target != nil && u.Revision >= f.target.store.Revision {
		f.options.Current(f.target.began)
		f.dropTarget()
	}
	return f.proceed()
}

func (f *follower) dropTarget() {
	f.target = nil
	f.again.Stop()
}
