package view

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/wake"
)

var errBehind = errors.New("the watch does not keep up with the store")

// A watcher receives the events of one session of a view, on the stream of a feed.
//
// The feed's goroutines call it directly. Each heartbeat concerns all views of a client, and waking a goroutine for each of
// them would cost more than the heartbeat itself.
type watcher struct {
	// Immutable after join.
	options Options
	store   kvstore.Store
	first   checkpoint // the revision at which the watch starts
	feed    *feed
	id      int64
	failed  chan error  // capacity 1: the result of the step that has failed
	again   *time.Timer // triggers catchUp; stopped without a target

	revision atomic.Int64 // the revision of the copy; written with mu held

	mu        wake.LongMutex // held during each step, and so while the callbacks of options run; protects all below
	ended     bool
	lineageID lineage.ID
	created   bool
	target    *check        // the check whose revision the copy must reach, or nil
	waited    time.Duration // time spent on the target since the last event
	deferred  *check        // the latest check that has arrived meanwhile, or nil
	isEager   bool          // Options.Probe has delivered meanwhile
}

func newWatcher(store kvstore.Store, o Options, at checkpoint) *watcher {
	w := &watcher{options: o, store: store, first: at, lineageID: at.ID, failed: make(chan error, 1), again: time.NewTimer(time.Hour)}
	w.again.Stop()
	w.revision.Store(at.Revision)
	return w
}

// step calls do unless the watcher has ended. An error ends it.
func (w *watcher) step(do func() error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended {
		return
	}
	if err := do(); err != nil {
		w.ended = true
		w.failed <- err
	}
}

// run returns when a step or the feed fails, or ctx ends. No callback runs afterwards.
func (w *watcher) run(ctx context.Context) error {
	err := w.await(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ended = true
	w.again.Stop()
	select {
	case err = <-w.failed: // a callback's error must not be lost to a failure of the feed
	default:
	}
	if err == ErrReplaced || err == errBehind {
		w.feed.cancel(err) // the stream may belong to the former store, or be stuck
	}
	return err
}

func (w *watcher) await(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-w.feed.ctx.Done():
			return context.Cause(w.feed.ctx)
		case err := <-w.failed:
			return err
		case <-w.options.Probe:
			w.step(func() error { w.isEager = true; return w.proceed() })
		case <-w.again.C:
			w.step(func() error { return w.catchUp(ctx) })
		}
	}
}

// report passes an error that does not end the session to Options.Failed.
func (w *watcher) report(err error) {
	w.step(func() error {
		if w.options.Failed == nil {
			return nil
		}
		if err := w.options.Failed(err); err != nil {
			return stop{err}
		}
		return nil
	})
}

// post passes the result of a probe to the watcher, which confirms it once the copy has reached it.
func (w *watcher) post(c check) {
	w.step(func() error {
		if w.deferred != nil {
			c.store.ID = cmp.Or(c.store.ID, w.deferred.store.ID)
		}
		w.deferred = &c
		return w.proceed()
	})
}

// proceed takes up what has waited for the target, unless there still is one.
func (w *watcher) proceed() error {
	if w.target != nil {
		return nil
	}
	if w.isEager {
		w.isEager = false
		wake.Up(w.feed.early)
	}
	c := w.deferred
	if c == nil {
		return nil
	}
	w.deferred = nil
	return w.aimAt(c)
}

// aimAt makes a check the target, unless it shows that the store is another one.
func (w *watcher) aimAt(c *check) error {
	if c.err != nil {
		return c.err
	}
	if !c.store.Continues(lineage.StoreRevision{Cluster: w.first.Cluster, ID: w.lineageID, Revision: c.seen}) {
		return ErrReplaced
	}
	w.lineageID, w.target = cmp.Or(w.lineageID, c.store.ID), c
	if revision := w.revision.Load(); revision >= c.store.Revision {
		return w.apply(Update{Revision: revision})
	}
	w.again.Reset(progressInterval)
	w.waited = progressInterval
	return nil
}

// catchUp tries to show that no change of the range lies between the copy and the target.
func (w *watcher) catchUp(ctx context.Context) error {
	if w.target == nil { // it was reached after the timer had fired
		return nil
	}
	timeout := w.store.BackgroundTimeout(w.options.Timeout)
	if w.waited > timeout {
		return errBehind
	}
	// The delay doubles, so that many clients do not add to the load of a member that is already slow.
	delay := min(progressInterval+w.waited, time.Second, timeout+time.Millisecond-w.waited)
	w.again.Reset(delay)
	w.waited += delay
	if !w.created || w.feed.requestProgress() {
		return nil
	}
	if w.options.Load != nil { // it must receive every event, so only events advance it
		w.dropTarget()
		return w.apply(Update{Revision: w.revision.Load()})
	}
	same, err := w.isUnchanged(ctx, w.revision.Load(), w.target.store.Revision)
	if err != nil || !same {
		return err
	}
	return w.apply(Update{Revision: w.target.store.Revision})
}

// NewerThan returns a request for one key of a range that has changed after a revision, and for the number of all its keys.
func NewerThan(key, end string, revision int64) *pb.RangeRequest {
	return &pb.RangeRequest{
		Key: []byte(key), RangeEnd: []byte(end), Limit: 1, KeysOnly: true,
		MinModRevision: min(revision, math.MaxInt64-1) + 1,
	}
}

// isUnchanged reports whether the range has the same keys at two revisions. If no key is newer than the first, only a
// deletion can make them differ, and that changes their number.
func (w *watcher) isUnchanged(ctx context.Context, since, until int64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, w.options.Timeout)
	defer cancel()
	newer := NewerThan(w.options.Key, w.options.End, since)
	newer.Revision = until
	now, err := w.store.KV.Range(ctx, newer)
	if err != nil || len(now.Kvs) > 0 {
		return false, err
	}
	then, err := w.store.KV.Range(ctx, &pb.RangeRequest{Key: newer.Key, RangeEnd: newer.RangeEnd, Revision: since, CountOnly: true})
	return then.GetCount() == now.Count, err
}

func (w *watcher) handle(r *pb.WatchResponse) error {
	switch {
	case r.CompactRevision != 0:
		return rpctypes.ErrCompacted
	case r.Canceled:
		return cancelError(r.CancelReason)
	case r.Created:
		w.created = true
	case len(r.Events) > 0:
		w.waited = 0
		// isUnchanged may have advanced the copy beyond a key that was created and deleted again.
		first := slices.IndexFunc(r.Events, func(e *mvccpb.Event) bool { return e.Kv.ModRevision > w.revision.Load() })
		if first >= 0 {
			return w.apply(Update{Revision: r.Events[len(r.Events)-1].Kv.ModRevision, Events: r.Events[first:], Header: r.Header})
		}
	case w.created && r.Header.GetRevision() > w.revision.Load():
		return w.apply(Update{Revision: r.Header.Revision})
	}
	return nil
}

func (w *watcher) apply(u Update) error {
	w.revision.Store(u.Revision)
	if err := w.options.Apply(u); err != nil {
		return stop{err}
	}
	if w.target != nil && u.Revision >= w.target.store.Revision {
		w.options.Current(w.target.began)
		w.dropTarget()
	}
	return w.proceed()
}

func (w *watcher) dropTarget() {
	w.target = nil
	w.again.Stop()
}
