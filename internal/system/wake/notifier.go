package wake

import "sync"

// A Notifier wakes all goroutines that wait for a change. Unlike a sync.Cond, it can be part of a select. The zero
// value is ready to use, and its methods may be called concurrently.
type Notifier struct {
	mu   sync.Mutex
	next chan struct{} // nil if Next has not been called since the last Broadcast
}

// Next returns a channel that the next Broadcast closes. To miss no change, call it before reading the state, or
// while holding the lock that protects the state.
func (n *Notifier) Next() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next == nil {
		n.next = make(chan struct{})
	}
	return n.next
}

// Broadcast reports a change. It does not allocate.
func (n *Notifier) Broadcast() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next != nil {
		close(n.next)
		n.next = nil
	}
}
