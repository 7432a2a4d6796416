package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// Result is the outcome of a Run. Latencies count from the time at which a request was due.
type Result struct {
	Writes, Gets histogram.Histogram // requests to the store
	Cached       histogram.Histogram // consistent reads, until the cache has reached their revision
	Elapsed      time.Duration       // of the writes and gets

	Comparison time.Duration // of one API server's caches with the store
	Restart    time.Duration // of one API server, until its caches are current

	// Overload is why the store did not keep up, or nil if it did.
	Overload error
}

var errFailed = errors.New("a request failed")

// step is the state that the goroutines of a Run share.
type step struct {
	context.Context
	abort context.CancelCauseFunc

	model     Model
	onWrite   func(time.Duration) // may be nil
	limit     time.Duration
	lateQuota atomic.Int64 // writes that may still exceed limit
}

func (s *step) aborted() bool { return s.Err() != nil }

func (s *step) abortOn(err error) {
	if err != nil {
		s.abort(err)
	}
}

// wrote aborts the step as soon as its p99 must exceed the limit, however fast the remaining writes are.
func (s *step) wrote(took time.Duration) {
	if s.onWrite != nil {
		s.onWrite(took)
	}
	if took > s.limit && s.lateQuota.Add(-1) < 0 {
		s.abort(fmt.Errorf("over 1 %% of the writes took more than %v", s.limit))
	}
}

// Run sends the cluster's traffic for a duration. Requests are due at fixed times, whatever the store does.
//
// The store keeps up if no request fails, the p99 of writes and that of gets are within limit, and that of reads from
// caches is within ten times the limit. The comparison and the restart must end within a minute after the traffic, so
// that a store cannot pass by starving them, and then every cache must have every event within ten times the limit. An
// incorrect response is an error.
func (c *Cluster) Run(ctx context.Context, duration, limit time.Duration) (*Result, error) {
	bounded, cancel := context.WithTimeoutCause(ctx, duration+10*limit+time.Minute,
		errors.New("requests or lists had not ended a minute after the step"))
	defer cancel()
	s := &step{model: c.model, onWrite: c.OnWrite, limit: limit}
	s.Context, s.abort = context.WithCancelCause(bounded)
	defer s.abort(nil)

	all, err := c.plan(s, duration)
	if err != nil {
		return nil, err
	}
	start, err := c.revision(s)
	if err != nil {
		return nil, err
	}
	for _, t := range all {
		defer t.cache.stop() // after an early return
		if err := t.cache.watch(s, start); err != nil {
			return nil, err
		}
	}

	result, began := &Result{}, time.Now()
	var requesters, background, requests sync.WaitGroup
	sending, sent := context.WithCancel(s)
	watching, watched := context.WithCancel(s)
	background.Go(func() { s.abortOn(c.maintain(s, all, start, duration/2, result)) })
	failures := make([]error, len(all))
	for i, t := range all {
		requesters.Go(func() { t.cache.requestProgress(watching) })
		if t.listed() {
			offset := listInterval * time.Duration(i) / time.Duration(len(all)) // clients are not synchronized
			background.Go(func() { s.abortOn(t.cache.serveLists(sending, offset)) })
		}
		requests.Go(func() {
			failures[i] = t.send(duration)
			s.abortOn(failures[i])
		})
	}
	requests.Wait()
	result.Elapsed = time.Since(began)
	sent()
	background.Wait()
	wrong := s.awaitEvents(all)
	watched()
	requesters.Wait()

	for _, t := range all {
		s.abortOn(t.cache.stop())
		result.Writes.Merge(&t.writes)
		result.Gets.Merge(&t.gets)
		result.Cached.Merge(&t.cache.mu.reads) // nothing else uses the cache any more
		wrong = errors.Join(wrong, t.wrong)
	}
	if tail := max(result.Writes.Quantile(0.99), result.Gets.Quantile(0.99)); tail > limit {
		s.abort(fmt.Errorf("the p99 of writes or gets is %v", tail))
	}
	if tail := result.Cached.Quantile(0.99); tail > 10*limit {
		s.abort(fmt.Errorf("the p99 of reads from caches is %v", tail))
	}
	if result.Overload = context.Cause(s); result.Overload == errFailed {
		result.Overload = fmt.Errorf("%w: %w", errFailed, cmp.Or(failures...))
	}
	return result, errors.Join(wrong, ctx.Err())
}

// plan returns the traffic for each resource, and within it for each API server.
func (c *Cluster) plan(s *step, duration time.Duration) (all []*traffic, err error) {
	var writes float64
	for _, r := range resources {
		writes += r.writeRate(c.nodes) * duration.Seconds()
		objects := c.objects[r]
		for i, client := range c.clients {
			t := &traffic{resource: r, step: s, rate: r.rate(c.nodes) / APIServers}
			t.cache = newCache(r, c.model, client, load.Options{Addr: c.addrs[i], TLS: c.tls})
			t.objects = objects[i*len(objects)/APIServers : (i+1)*len(objects)/APIServers]
			for r.perNode == 0 && float64(len(t.leases)*eventsPerLease) < t.rate*duration.Seconds() {
				lease, err := client.Grant(s, int64(eventTTL.Seconds()))
				if err != nil {
					return nil, fmt.Errorf("grant a lease: %w", err)
				}
				t.leases = append(t.leases, int64(lease.ID))
			}
			all = append(all, t)
		}
	}
	s.lateQuota.Store(int64(writes / 100))
	return all, nil
}

func (c *Cluster) revision(ctx context.Context) (int64, error) {
	return load.Head(ctx, load.Options{Addr: c.addrs[0], TLS: c.tls})
}

// awaitEvents aborts the step if a cache stays behind, and returns an error if one receives too much.
func (s *step) awaitEvents(all []*traffic) error {
	deadline := time.Now().Add(10 * s.limit)
	for _, t := range all {
		from, _, _ := t.cache.state()
		want := writesAfter(all, t.resource, from)
		for ; !s.aborted(); time.Sleep(5 * time.Millisecond) {
			_, got, waiting := t.cache.state()
			if got == want && waiting == 0 {
				break
			}
			if got > want {
				return fmt.Errorf("a watch of %s received %d events instead of %d", t.prefix, got, want)
			}
			if time.Now().After(deadline) {
				s.abort(fmt.Errorf("a cache of %s is %d events behind, and %d reads wait for it", t.prefix, want-got, waiting))
			}
		}
	}
	return nil
}

// writesAfter counts the writes of all API servers to a resource after a revision.
func writesAfter(all []*traffic, r *resource, revision int64) (count int64) {
	for _, t := range all {
		for _, written := range t.revisions {
			if t.resource == r && written > revision {
				count++
			}
		}
	}
	return count
}

// maintain does once what a real cluster does every few minutes, or rarely. The first API server compares its caches
// with the store. After that, and not before the delay, the history is compacted while the second one restarts.
//
// A real compaction keeps five minutes of history, which is longer than a step. This order ensures instead that it
// removes no revision that a list needs. It keeps the last seconds before the delay, and all since start if the delay
// is shorter than that.
func (c *Cluster) maintain(ctx context.Context, all []*traffic, start int64, delay time.Duration, result *Result) error {
	compactTo := start
	first, firstCtx := errgroup.WithContext(ctx)
	first.Go(func() (err error) {
		result.Comparison, err = eachCache(firstCtx, all, 0, (*cache).compare)
		return err
	})
	first.Go(func() (err error) {
		if delay > retention && pause.For(firstCtx, delay-retention) {
			compactTo, err = c.revision(firstCtx)
		}
		pause.For(firstCtx, min(delay, retention))
		return err
	})
	if err := cmp.Or(first.Wait(), ctx.Err()); err != nil {
		return err
	}

	second, secondCtx := errgroup.WithContext(ctx)
	second.Go(func() error { return c.compact(secondCtx, compactTo) })
	second.Go(func() (err error) {
		result.Restart, err = eachCache(secondCtx, all, 1, (*cache).restart)
		return err
	})
	return second.Wait()
}

// eachCache calls do concurrently for the listed caches of an API server, and returns how long that took.
func eachCache(ctx context.Context, all []*traffic, server int, do func(*cache, context.Context) error) (time.Duration, error) {
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	for i, t := range all {
		if i%APIServers == server && t.listed() {
			group.Go(func() error { return do(t.cache, ctx) })
		}
	}
	err := group.Wait()
	return time.Since(began), err
}
