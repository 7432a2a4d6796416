package leader

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// leaseTimers holds the timers of all leases in one term. Times are counted from
// the start of the term.
//
// The heap is ordered by dueAt, the earliest time at which a lease may need
// attention. Renewing a lease does not change dueAt, so it costs no heap
// operation. takeDue finds out that the lease was renewed when that time has
// come, and moves it to its new place then.
//
// Checkpoints carry elapsed time into the next term. A lease that outlasts the
// checkpoint interval gets one in each interval. That is not enough when terms are
// short, so an inherited lease also gets one whenever the age of the term has
// doubled, until it is renewed. At least half of each term then counts against
// an abandoned lease, and a stable leader writes nothing for renewed ones.
type leaseTimers struct {
	checkpointInterval time.Duration
	byID               map[state.LeaseID]*leaseTimer
	heap               timerHeap
	staleCheckpoints   []state.LeaseID // leases whose checkpoints are outdated and must be removed
	heldUntil          time.Duration   // no lease expires earlier (E4)
	slowUntil          time.Duration   // no lease expires earlier, unless it is a whole TTL overdue (E5)
	resumed            time.Duration   // when the process last resumed from a suspension; 0: never
}

type leaseTimer struct {
	id           state.LeaseID
	since        uint64 // see state.Lease
	ttl          time.Duration
	expires      time.Duration // includes the grace of a new term
	ends         time.Duration // excludes the grace, so that checkpoints do not accumulate it
	checkpointAt time.Duration
	dueAt        time.Duration // no later than expires and checkpointAt
	heapIndex    int           // -1: not in the heap

	inherited    bool // it was granted in an earlier term, and has not been renewed in this one
	postponed    bool // it has outlasted its time since the last renewal; see postpone
	expiring     bool // its expiry is proposed, so it can no longer be renewed
	checkpointed bool // the state has a checkpoint, or one is proposed
	clearing     bool // the checkpoint is in staleCheckpoints, or its removal is proposed
}

const never time.Duration = math.MaxInt64

// later returns now+d, or never if that overflows.
func later(now, d time.Duration) time.Duration {
	if d > never-now {
		return never
	}
	return now + d
}

// seconds converts a TTL to a Duration. No TTL that can be granted overflows.
func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

func newLeaseTimers(checkpointInterval time.Duration) *leaseTimers {
	return &leaseTimers{checkpointInterval: checkpointInterval, byID: map[state.LeaseID]*leaseTimer{}}
}

// observe applies changes of the state.
func (c *leaseTimers) observe(now time.Duration, changes []state.LeaseChange) {
	for _, change := range changes {
		if change.Gone {
			c.remove(change.ID)
		} else {
			c.update(now, change.Lease)
		}
	}
}

// update starts the timer of a new lease, or notes the checkpoint of a known one.
func (c *leaseTimers) update(now time.Duration, l state.Lease) {
	if t := c.byID[l.ID]; t != nil {
		if l.Remaining != 0 && !t.checkpointed { // the checkpoint was meant for an earlier lease with this ID
			t.clearing = true
			c.staleCheckpoints = append(c.staleCheckpoints, l.ID)
		}
		t.checkpointed = l.Remaining != 0
		t.clearing = t.clearing && t.checkpointed
		return
	}
	t := newLeaseTimer(now, l)
	t.checkpointAt = c.nextCheckpoint(now, t)
	c.add(t)
}

// inheritance describes how a leader takes over the leases of earlier terms.
type inheritance struct {
	grace           time.Duration
	firstCheckpoint time.Duration // time of the first checkpoint, from the start of the term
	resetUpTo       time.Duration // leases whose TTL is at most this ignore their checkpoint and restart in full
}

// inherit starts the timer of a lease that exists at the start of the term.
func (c *leaseTimers) inherit(l state.Lease, how inheritance) {
	t := newLeaseTimer(0, l)
	if t.ttl <= how.resetUpTo {
		t.ends = t.ttl
		c.clearCheckpoint(t)
	}
	t.inherited, t.expires, t.checkpointAt = true, later(t.ends, how.grace), how.firstCheckpoint
	c.add(t)
}

func newLeaseTimer(now time.Duration, l state.Lease) *leaseTimer {
	t := &leaseTimer{id: l.ID, since: l.Since, ttl: seconds(l.Granted), checkpointed: l.Remaining != 0}
	t.ends = later(now, seconds(cmp.Or(l.Remaining, l.Granted)))
	t.expires = t.ends
	return t
}

func (c *leaseTimers) add(t *leaseTimer) {
	t.dueAt = min(t.expires, t.checkpointAt)
	c.byID[t.id] = t
	heap.Push(&c.heap, t)
}

func (c *leaseTimers) nextCheckpoint(now time.Duration, t *leaseTimer) time.Duration {
	switch {
	case t.inherited:
		// On a whole second, so that rounding up the checkpoint loses nothing.
		age := now.Truncate(time.Second)
		return later(age, max(time.Second, min(age, c.checkpointInterval)))
	case t.ttl > c.checkpointInterval:
		return later(now, c.checkpointInterval)
	}
	return never
}

func (c *leaseTimers) remove(id state.LeaseID) {
	if t := c.byID[id]; t != nil {
		delete(c.byID, id)
		if t.heapIndex >= 0 {
			heap.Remove(&c.heap, t.heapIndex)
		}
	}
}

// renew restarts the timer of a lease. final is false if the renewal must not be
// answered yet, either because the lease is expiring, or because the next leader
// would start with a checkpoint that is older than the renewal.
func (c *leaseTimers) renew(now time.Duration, t *leaseTimer) (final bool) {
	if t.expiring {
		return false
	}
	t.inherited, t.postponed, t.ends = false, false, later(now, t.ttl)
	t.expires, t.checkpointAt = max(t.expires, t.ends), c.nextCheckpoint(now, t)
	c.clearCheckpoint(t)
	return !t.checkpointed
}

// postpone extends a lease whose time is over by the delays that the leader has measured in itself.
func (c *leaseTimers) postpone(t *leaseTimer) {
	t.expires = max(t.expires, c.heldUntil)                            // E4
	t.expires = max(t.expires, min(c.slowUntil, later(t.ends, t.ttl))) // E5
}

// clearCheckpoint schedules the removal of the lease's checkpoint, if it has one.
func (c *leaseTimers) clearCheckpoint(t *leaseTimer) {
	if t.checkpointed && !t.clearing {
		t.clearing = true
		c.staleCheckpoints = append(c.staleCheckpoints, t.id)
	}
}

// checkpointNow makes checkpoints due for the leases that may be abandoned, and reports whether there are any. It
// examines at most limit leases, roughly those that expire first.
func (c *leaseTimers) checkpointNow(now time.Duration, limit int) (due bool) {
	for _, t := range slices.Clone(c.heap[:min(limit, len(c.heap))]) {
		elapsed := t.ttl - (t.ends - now)
		// Clients renew after a third of the TTL, so a lease that is past half of its TTL is probably abandoned.
		if elapsed >= time.Second && (t.inherited || elapsed > min(t.ttl/2, c.checkpointInterval)) {
			t.checkpointAt, t.dueAt, due = now, min(t.dueAt, now), true
			heap.Fix(&c.heap, t.heapIndex)
		}
	}
	return due
}

// dueLeases are the expiries and checkpoints that must be proposed now.
type dueLeases struct {
	expired     []expiredLease
	checkpoints []checkpoint
	postponed   uint64 // the number of leases whose expiry was postponed instead
}

type expiredLease struct {
	id    state.LeaseID
	since uint64 // see state.Lease
}

type checkpoint struct {
	id      state.LeaseID
	seconds int64 // remaining TTL; 0 removes the checkpoint
}

func (d *dueLeases) len() int { return len(d.expired) + len(d.checkpoints) }

// takeDue returns what is due now, for at most limit leases, and the time of the
// next call.
func (c *leaseTimers) takeDue(now time.Duration, limit int) (d dueLeases, next time.Duration) {
	n := min(limit, len(c.staleCheckpoints))
	for _, id := range c.staleCheckpoints[:n] {
		d.checkpoints = append(d.checkpoints, checkpoint{id: id})
	}
	c.staleCheckpoints = c.staleCheckpoints[n:]
	for len(c.heap) > 0 {
		t := c.heap[0]
		if t.dueAt > now || d.len() >= limit {
			return d, t.dueAt
		}
		isOver := t.expires <= now
		if c.resumed > 0 && t.ttl <= c.checkpointInterval { // no client could renew while the process was suspended
			t.ends = max(t.ends, later(c.resumed, t.ttl))
			t.expires = max(t.expires, t.ends)
		}
		if isOver {
			c.postpone(t)
		}
		if t.expires <= now {
			t.expiring = true
			heap.Pop(&c.heap)
			d.expired = append(d.expired, expiredLease{t.id, t.since})
			continue
		}
		if isOver && !t.postponed {
			t.postponed = true
			d.postponed++
		}
		if t.checkpointAt <= now {
			t.checkpointed, t.checkpointAt = true, c.nextCheckpoint(now, t)
			// Rounded up, so that the next leader never expires the lease too
			// early. Zero would remove the checkpoint.
			left := max(1, (min(t.ends-now, t.ttl)+time.Second-1)/time.Second)
			d.checkpoints = append(d.checkpoints, checkpoint{t.id, int64(left)})
		}
		t.dueAt = min(t.expires, t.checkpointAt)
		heap.Fix(&c.heap, 0)
	}
	return d, never
}

// timerHeap implements heap.Interface, ordered by dueAt.
type timerHeap []*leaseTimer

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].dueAt < h[j].dueAt }

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

func (h *timerHeap) Push(x any) {
	t := x.(*leaseTimer)
	t.heapIndex = len(*h)
	*h = append(*h, t)
}

func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	t.heapIndex = -1
	return t
}
