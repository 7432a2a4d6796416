package replica

import (
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// queue passes work from one loop to another. take returns everything that is
// queued, so that it is done together.
type queue[T any] struct {
	mu       sync.Mutex
	notEmpty sync.Cond
	items    []T
	closed   bool

	bell *wake.Bell // The loop waits for it, and not for notEmpty. It is nil once it has rung.
	rung time.Time  // When a bell rang last.
}

// newBell returns a bell for a loop, or nil without a disk thread: the thread that has rung a bell runs the loop, and
// would not watch the network during a sync.
func (r *Replica[R]) newBell() *wake.Bell {
	if !r.o.Log.WAL.DiskThread {
		return nil
	}
	return wake.NewBell()
}

func newQueue[T any]() *queue[T] {
	q := &queue[T]{}
	q.notEmpty.L = &q.mu
	return q
}

// put adds items, unless the queue is closed. The slice is copied.
func (q *queue[T]) put(items ...T) bool {
	if len(items) == 0 {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.items = append(q.items, items...)
	q.notify()
	return true
}

func (q *queue[T]) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items) == 0
}

// notify ends a wait. q.mu is held.
func (q *queue[T]) notify() {
	if q.bell != nil {
		q.bell.Ring()
		q.bell, q.rung = nil, time.Now()
	}
	q.notEmpty.Signal()
}

// take waits for items and returns all of them. It clears used and reuses it as the queue's buffer. It returns false
// once the queue is closed and empty. It waits on bell, which may be nil, if bell.Prompt is true, and otherwise on
// notEmpty.
func (q *queue[T]) take(used []T, bell *wake.Bell) ([]T, bool) {
	clear(used)
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.items) == 0 && !q.closed {
		q.wait(bell)
	}
	items := q.items
	q.items = used[:0]
	return items, len(items) > 0
}

// wait releases q.mu until notify is called.
func (q *queue[T]) wait(bell *wake.Bell) {
	if !bell.Prompt() {
		q.notEmpty.Wait()
		return
	}
	q.bell = bell
	q.mu.Unlock()
	bell.Wait()
	q.mu.Lock()
	bell.Woken(time.Since(q.rung))
}

func (q *queue[T]) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.notify()
}
