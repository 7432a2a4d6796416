package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/base/histogram"
	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/test/bench/load"
)

// Result is the outcome of a Run. Latencies count from the time at which a request was due.
type Result struct {
	Writes, Gets, Pages histogram.Histogram
	Elapsed             time.Duration

	// Overload is why the store did not keep up, or nil if it did.
	Overload error
}

var errFailed = errors.New("a request failed")

// step is the state that the goroutines of a Run share.
type step struct {
	context.Context
	abort context.CancelCauseFunc

	limit     time.Duration
	lateQuota atomic.Int64 // writes that may still exceed limit
}

func (s *step) aborted() bool { return s.Err() != nil }

// wrote aborts the step as soon as its p99 must exceed the limit, however fast the remaining writes are.
func (s *step) wrote(took time.Duration) {
	if took > s.limit && s.lateQuota.Add(-1) < 0 {
		s.abort(fmt.Errorf("over 1 %% of the writes took more than %v", s.limit))
	}
}

// Run sends the cluster's traffic for a duration. Requests are due at fixed times, whatever the store does.
//
// The store keeps up if no request fails, the p99 of writes and that of gets are within limit, and every API server
// has every event at most ten times that after the last write. An incorrect response is an error.
func (c *Cluster) Run(ctx context.Context, duration, limit time.Duration) (*Result, error) {
	// A store that hangs must not hang the run.
	bounded, cancel := context.WithTimeout(ctx, duration+10*limit+time.Minute)
	defer cancel()
	s := &step{limit: limit}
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
	watches, err := c.watch(s, start+1)
	if err != nil {
		return nil, err
	}

	var background, requests sync.WaitGroup
	var pages [APIServers]histogram.Histogram
	abortOn := func(err error) {
		if err != nil {
			s.abort(err)
		}
	}
	began, sent := time.Now(), make(chan struct{})
	background.Go(func() { abortOn(c.compactAt(s, start, duration/2)) })
	for i, client := range c.clients {
		background.Go(func() {
			pause.For(s, pageInterval*time.Duration(i)/APIServers) // API servers are not synchronized
			abortOn(c.listPods(s, client, sent, &pages[i]))
		})
	}
	failures := make([]error, len(all))
	for i, t := range all {
		requests.Go(func() {
			result, err := load.Run(s, t, load.Options{
				Addr: c.addrs[i%APIServers], TLS: c.tls, Streams: t.callers(),
				Rate: t.rate, Requests: int64(math.Ceil(t.rate * duration.Seconds())),
			})
			if err == nil {
				err = result.FirstError
			}
			failures[i] = err
			abortOn(err)
		})
	}
	requests.Wait()
	close(sent)

	result := &Result{Elapsed: time.Since(began)}
	var wrong error
	for _, t := range all {
		result.Writes.Merge(&t.writes)
		result.Gets.Merge(&t.gets)
		wrong = errors.Join(wrong, t.wrong)
	}
	wrong = errors.Join(wrong, s.awaitEvents(watches, APIServers*result.Writes.Count()))
	abortOn(watches.Close().FirstError)
	background.Wait()
	for i := range pages {
		result.Pages.Merge(&pages[i])
	}
	if tail := max(result.Writes.Quantile(0.99), result.Gets.Quantile(0.99)); tail > limit {
		s.abort(fmt.Errorf("the p99 of writes or gets is %v", tail))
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

// watch opens the watches that fill each API server's caches.
func (c *Cluster) watch(ctx context.Context, from int64) (*load.Streams, error) {
	span := func(watcher int) (key, end []byte) {
		r := resources[watcher%len(resources)]
		return []byte(r.prefix), []byte(r.end())
	}
	return load.Open(ctx, load.Watch{Span: span, From: from, PrevKV: true}, load.Options{
		Addr: c.addrs[0], Others: c.addrs[1:], TLS: c.tls, Conns: APIServers, Streams: len(resources),
	})
}

// awaitEvents aborts the step if the watches stay behind, and returns an error if they receive too much.
func (s *step) awaitEvents(watches *load.Streams, want int64) error {
	for deadline := time.Now().Add(10 * s.limit); !s.aborted(); time.Sleep(5 * time.Millisecond) {
		switch got := watches.Received(); {
		case got == want:
			return nil
		case got > want:
			return fmt.Errorf("the watches received %d events instead of %d", got, want)
		case time.Now().After(deadline):
			s.abort(fmt.Errorf("the watches are %d events behind", want-got))
		}
	}
	return nil
}

// compactAt compacts after a delay, except for the last seconds of history and at least up to the given revision.
func (c *Cluster) compactAt(ctx context.Context, revision int64, delay time.Duration) (err error) {
	if delay > retention {
		pause.For(ctx, delay-retention)
		if revision, err = c.revision(ctx); err != nil {
			return err
		}
	}
	pause.For(ctx, min(delay, retention))
	return c.compact(ctx, revision)
}

// listPods lists all pods page by page, repeatedly, until stop is closed. All pages of a list have the revision of the
// first. If that is compacted, the list continues at the current one, as a client of Kubernetes may.
func (c *Cluster) listPods(ctx context.Context, kv clientv3.KV, stop <-chan struct{}, took *histogram.Histogram) error {
	ticker := time.NewTicker(pageInterval)
	defer ticker.Stop()
	from, revision := pods.prefix, int64(0)
	for {
		began := time.Now()
		page, err := kv.Get(ctx, from,
			clientv3.WithRange(pods.end()), clientv3.WithLimit(pageSize), clientv3.WithRev(revision))
		switch {
		case errors.Is(err, rpctypes.ErrCompacted):
			revision = 0
			continue
		case err != nil:
			return fmt.Errorf("list pods: %w", err)
		case int64(len(page.Kvs)) != min(page.Count, pageSize) || page.Count == 0:
			return fmt.Errorf("list pods: a page has %d of %d pods", len(page.Kvs), page.Count)
		case !page.More:
			from, revision = pods.prefix, 0
		default:
			from = string(page.Kvs[pageSize-1].Key) + "\x00"
			if revision == 0 {
				revision = page.Header.Revision
			}
		}
		took.Add(time.Since(began))
		select {
		case <-ticker.C:
		case <-stop:
			return nil
		}
	}
}
