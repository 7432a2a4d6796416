package kube

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/load"
)

// cache is the watch cache of one API server for one resource. It keeps no objects, only the revision that its watch
// has reached and the reads that wait for a later one.
type cache struct {
	*resource
	model  Model
	client *clientv3.Client
	member load.Options  // the address of the API server's member
	wake   chan struct{} // signaled when a waiter is added

	mu struct {
		sync.Mutex
		stream   *load.Streams // nil while the cache is being filled
		from     int64         // the revision after which stream began
		revision int64
		waiters  []waiter
		reads    histogram.Histogram
	}
}

type waiter struct {
	revision int64
	done     func() // called with the cache's lock held
}

func newCache(r *resource, model Model, client *clientv3.Client, member load.Options) *cache {
	return &cache{resource: r, model: model, client: client, member: member, wake: make(chan struct{}, 1)}
}

// watch opens the watch of a cache that is complete up to a revision.
func (c *cache) watch(ctx context.Context, revision int64) error {
	c.advance(revision)
	stream, err := load.Open(ctx, load.Watch{
		Span: func(int) (key, end []byte) { return []byte(c.prefix), []byte(c.end()) },
		From: revision + 1, PrevKV: c.model.watchesPrevious(), Reached: c.advance,
	}, c.member)
	if err != nil {
		return fmt.Errorf("watch %s: %w", c.prefix, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.stream, c.mu.from = stream, revision
	return nil
}

// stop closes the watch, if it is open, and returns its error. Waiting reads are dropped, as when an API server exits.
func (c *cache) stop() error {
	c.mu.Lock()
	stream := c.mu.stream
	c.mu.stream, c.mu.waiters = nil, nil
	c.mu.Unlock()
	if stream == nil {
		return nil
	}
	return stream.Close().FirstError // waits for advance, so not under the lock
}

func (c *cache) ready() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.stream != nil
}

// state returns the revision after which the watch began, the events that it has received, and the number of waiters.
func (c *cache) state() (from, events int64, waiting int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stream != nil {
		events = c.mu.stream.Received()
	}
	return c.mu.from, events, len(c.mu.waiters)
}

// advance records that the cache has all events up to a revision.
func (c *cache) advance(revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.revision = revision
	c.mu.waiters = slices.DeleteFunc(c.mu.waiters, func(w waiter) bool {
		if w.revision <= revision {
			w.done()
		}
		return w.revision <= revision
	})
}

// await calls done once the cache has reached a revision, unless it is stopped before. It does not block.
func (c *cache) await(revision int64, done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.mu.stream == nil:
	case revision <= c.mu.revision:
		done()
	default:
		c.mu.waiters = append(c.mu.waiters, waiter{revision, done})
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
}

// read records the latency of a consistent read once the cache has reached its revision.
func (c *cache) read(revision int64, due time.Time) {
	c.await(revision, func() { c.mu.reads.Add(time.Since(due)) })
}

// requestProgress sends progress requests while there are waiters, until ctx ends.
func (c *cache) requestProgress(ctx context.Context) {
	for ctx.Err() == nil {
		c.mu.Lock()
		stream, waiting := c.mu.stream, len(c.mu.waiters) > 0
		c.mu.Unlock()
		if waiting {
			stream.RequestProgress()
			pause.For(ctx, progressPeriod)
			continue
		}
		select {
		case <-c.wake:
		case <-ctx.Done():
		}
	}
}

// storeRevision returns the revision that a consistent read must wait for.
func (c *cache) storeRevision(ctx context.Context) (int64, error) {
	response, err := c.client.Get(ctx, c.prefix)
	if err != nil {
		return 0, fmt.Errorf("get the revision: %w", err)
	}
	return response.Header.Revision, nil
}

// serveLists serves a consistent list after the offset, and then in each interval, until ctx ends.
func (c *cache) serveLists(ctx context.Context, offset time.Duration) error {
	for due := time.Now().Add(offset); pause.For(ctx, time.Until(due)); due = due.Add(listInterval) {
		revision, err := c.storeRevision(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		c.read(revision, due)
	}
	return nil
}

// compare reads all objects at the cache's revision, in pages.
func (c *cache) compare(ctx context.Context) error {
	c.mu.Lock()
	revision := c.mu.revision
	c.mu.Unlock()
	_, err := list(ctx, c.client.ActiveConnection(), c.resource, revision, pageSize)
	return err
}

// restart fills the cache again, and returns when its watch has caught up with the writes that happened meanwhile.
func (c *cache) restart(ctx context.Context) error {
	if err := c.stop(); err != nil {
		return err
	}
	revision, err := list(ctx, c.client.ActiveConnection(), c.resource, 0, 0)
	if err != nil {
		return err
	}
	if err := c.watch(ctx, revision); err != nil {
		return err
	}
	if revision, err = c.storeRevision(ctx); err != nil {
		return err
	}
	current := make(chan struct{})
	c.await(revision, func() { close(current) })
	select {
	case <-current:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
