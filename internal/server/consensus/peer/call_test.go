package peer

import (
	"bytes"
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
)

func TestCall_DoesNotReadBodyAfterReturning(t *testing.T) {
	body := make([]byte, 32<<20) // large, so that the call is canceled while the sender copies it
	n := kernel(t).start(1, func(o *Options) { o.MessageBytes = 2 * len(body) })

	// The test acts as the sender's goroutine, which is why the member is not run.
	m := newMember(n.p, 2)
	s := m.senders[Calls-Urgent]
	known := n.p.members.Swap(&map[uint64]*member{2: m})
	defer n.p.members.Store(known)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var w frameWriter
	var running sync.WaitGroup
	running.Go(func() {
		<-s.wake
		s.mu.Lock()
		c := s.mu.queue[0].call
		s.mu.Unlock()
		s.encodeCall(&w, c)
	})
	running.Go(func() {
		for pending := 0; pending == 0; runtime.Gosched() { // wait.For polls too slowly
			s.mu.Lock()
			pending = len(s.mu.pending)
			s.mu.Unlock()
		}
		cancel()
	})
	if _, err := n.p.Call(ctx, 2, "method", body); !errors.Is(err, context.Canceled) {
		t.Errorf("Call: %v", err)
	}
	const reused = "the caller has reused the body"
	copy(body[len(body)-len(reused):], reused)
	running.Wait()
	if bytes.Contains(w.buf, []byte(reused)) {
		t.Error("the body was read after Call returned")
	}
}
