package gate

import (
	"container/list"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// The log, the apply loop and the slots for large reads each serve one queue in order of arrival.
// A request therefore waits for everything that other clients have queued before it. To bound that
// wait, a client may have only a window of work in each shared queue. The rest of its requests wait
// in a queue of its own, where they delay no other client. A request that is larger than the window
// runs alone.
//
// Small windows cost throughput, so they apply only while another client competes.

// A resource is a shared queue.
type resource int

const (
	writing   resource = iota // commands that are not applied yet, by weight
	scanning                  // reads of more than scanKeys keys
	largeRead                 // reads that hold or wait for one of the member's slots
	largeText                 // conversions to JSON that hold or wait for the member's slot
	resources
)

const (
	// competesFor is how long a client competes after its last read or write of keys.
	competesFor = 3 * time.Second

	// The weight of a write is its size plus operationWeight for each operation. So a window holds
	// 1 MiB or about 1,000 small writes. Each stored key that the write visits adds keyWeight, up to
	// visitsWeightMax: workMax bounds the rest, and the client's small writes must still fit.
	writeWindow     = 1 << 20
	operationWeight = 1 << 10
	keyWeight       = 64
	visitsWeightMax = writeWindow / 4

	// The pause after a large write is a multiple of its duration. pausesMax bounds the pauses of a
	// client's whole queue, so that they do not make its writes time out.
	largeWeight = writeWindow / 2
	pauseFactor = 7
	pauseMax    = 100 * time.Millisecond
	pausesMax   = 2 * time.Second

	// scanKeys is the number of keys that a read visits in about 100 µs.
	scanKeys = 1000
)

// windowSize is the work that one client may have in a shared queue.
type windowSize struct{ alone, competing int64 }

// windowSizes leaves half of the processors, and of the slots for large reads, to other clients.
func windowSizes(processors, largeReads int) [resources]windowSize {
	return [resources]windowSize{
		writing:   {math.MaxInt64, writeWindow},
		scanning:  {math.MaxInt64, int64(processors / 2)},
		largeRead: {int64(largeReads), int64(min(processors, largeReads) / 2)},
		largeText: {1, 1},
	}
}

// window is a weighted semaphore that admits in order of arrival. It takes no lock while nothing
// waits, so concurrent requests may exceed it slightly.
type window struct {
	used    atomic.Int64
	waiting atomic.Int64 // length of queue

	mu    sync.Mutex
	queue list.List // elements are *waiter
}

type waiter struct {
	weight   int64
	admitted chan struct{}
}

// Competes records that the client reads or writes keys at now.
func (c *Client) Competes(now time.Time) {
	t := c.table
	if !t.stamp(&c.competed, now) || c == t.cluster || t.competitors[0].Load() == c {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if latest := t.competitors[0].Load(); latest != c {
		t.competitors[1].Store(latest)
		t.competitors[0].Store(c)
	}
}

// hasCompetitor reports whether another client has recently read or written keys.
func (c *Client) hasCompetitor(now time.Time) bool {
	t := c.table
	other := t.competitors[0].Load()
	if other == c {
		other = t.competitors[1].Load()
	}
	return other != nil && t.age(&other.competed, now) < competesFor
}

// fits reports whether the client's window has room for a request.
func (c *Client) fits(r resource, weight int64, now time.Time) bool {
	used, size := c.windows[r].used.Load(), c.table.sizes[r]
	if used == 0 || used+weight <= size.competing || c == c.table.cluster || c == c.table.overflow {
		return true
	}
	return used+weight <= size.alone && !c.hasCompetitor(now)
}

// hasRoom reports whether a request may start without waiting.
func (c *Client) hasRoom(r resource, weight int64, now time.Time) bool {
	return c.windows[r].waiting.Load() == 0 && c.fits(r, weight, now)
}

// take adds a request that has room to the window. The caller calls release when it has ended.
func (c *Client) take(r resource, weight int64) { c.windows[r].used.Add(weight) }

// await waits until a request has room, and adds it to the window unless it returns the error of ctx.
func (c *Client) await(ctx context.Context, r resource, weight int64) error {
	w := &c.windows[r]
	if c.hasRoom(r, weight, time.Now()) {
		c.take(r, weight)
		return nil
	}
	defer c.account.Wait(time.Now())
	self := &waiter{weight: weight, admitted: make(chan struct{})}
	w.mu.Lock()
	place := w.queue.PushBack(self)
	w.waiting.Add(1)
	c.admit(r) // the last request may have ended before it could see this one
	w.mu.Unlock()

	select {
	case <-self.admitted:
		return nil
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-self.admitted:
		w.used.Add(-weight)
	default:
		w.queue.Remove(place)
		w.waiting.Add(-1)
	}
	c.admit(r)
	return ctx.Err()
}

// release removes a request from the window. It does not block.
func (c *Client) release(r resource, weight int64) {
	w := &c.windows[r]
	if w.used.Add(-weight); w.waiting.Load() > 0 {
		w.mu.Lock()
		defer w.mu.Unlock()
		c.admit(r)
	}
}

// endWrite is release for a write that began at some time. A large write occupies the disk or the
// apply loop for many times as long as a small one, and causes flushes and garbage collections. So if
// its client has more waiting, the next one starts only after a pause.
func (c *Client) endWrite(weight int64, began time.Time) {
	waiting := c.windows[writing].waiting.Load()
	if weight < largeWeight || waiting == 0 {
		c.release(writing, weight)
		return
	}
	pause := min(pauseFactor*time.Since(began), pausesMax/time.Duration(waiting), pauseMax)
	time.AfterFunc(pause, func() { c.release(writing, weight) })
}

// admit starts the waiting requests that fit. The caller holds the window's lock.
func (c *Client) admit(r resource) {
	w, now := &c.windows[r], time.Now()
	for first := w.queue.Front(); first != nil; first = w.queue.Front() {
		next := first.Value.(*waiter)
		if !c.fits(r, next.weight, now) {
			return
		}
		c.take(r, next.weight)
		w.queue.Remove(first)
		w.waiting.Add(-1)
		close(next.admitted)
	}
}
