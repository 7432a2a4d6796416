package merge

import (
	"context"
	"sync"

	"github.com/kvorum/kvorum/internal/system/wake"
)

// outbox is the queue of responses to one client.
type outbox[M any] struct {
	mu struct {
		sync.Mutex
		waiting []M
		bytes   int
		ended   error
	}
	wake    chan struct{} // capacity 1: there are messages, or the end
	emptied chan struct{} // capacity 1: all messages were taken
}

func newOutbox[M any]() *outbox[M] {
	return &outbox[M]{wake: make(chan struct{}, 1), emptied: make(chan struct{}, 1)}
}

// put adds a message of the given size.
func (o *outbox[M]) put(m M, bytes int) {
	o.add(m, bytes)
	wake.Up(o.wake)
}

// add is put for callers that signal wake afterwards. It returns the total size of the queue, and
// whether it was empty: if not, the signal was sent, or is due.
func (o *outbox[M]) add(m M, bytes int) (sum int, first bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	first = len(o.mu.waiting) == 0
	o.mu.waiting = append(o.mu.waiting, m)
	o.mu.bytes += bytes
	return o.mu.bytes, first
}

// end makes take return err once the queue is empty.
func (o *outbox[M]) end(err error) {
	o.mu.Lock()
	if o.mu.ended == nil {
		o.mu.ended = err
	}
	o.mu.Unlock()
	wake.Up(o.wake)
}

func (o *outbox[M]) full(most int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.bytes >= most
}

// take waits for messages and returns all of them. After a signal on wake it may return none.
func (o *outbox[M]) take(ctx context.Context) ([]M, error) {
	for woken := false; ; woken = true {
		o.mu.Lock()
		all, err := o.mu.waiting, o.mu.ended
		o.mu.waiting, o.mu.bytes = nil, 0
		o.mu.Unlock()
		if len(all) > 0 {
			wake.Up(o.emptied)
			return all, nil
		}
		if err != nil || woken {
			return nil, err
		}
		select {
		case <-o.wake:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// waitBelow waits until the queue holds less than most bytes.
func (o *outbox[M]) waitBelow(ctx context.Context, most int) error {
	for o.full(most) {
		select {
		case <-o.emptied:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
