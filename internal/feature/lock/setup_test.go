package lock

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

const ttl = 10 * time.Second

// withStore runs a test with an empty store and a simulated clock.
func withStore(t *testing.T, test func(*testing.T, *memstore.Store)) {
	synctest.Test(t, func(t *testing.T) { test(t, memstore.New(t)) })
}

// acquire gets a lock that must be free, and does not renew it.
func acquire(t *testing.T, s kvstore.Store, r Request) Grant {
	t.Helper()
	r.TTL = ttl
	g, err := Acquire(t.Context(), s, r)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// hold gets a lock that must be free, and renews it until the test ends.
func hold(t *testing.T, s kvstore.Store, r Request) *Held {
	t.Helper()
	r.TTL = ttl
	h, err := Hold(t.Context(), s, r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Close)
	return h
}

func release(t *testing.T, s kvstore.Store, g Grant) {
	t.Helper()
	if err := Release(t.Context(), s, g.Name, g.Lease); err != nil {
		t.Fatal(err)
	}
}

// waiter is a call of Acquire without a time limit.
type waiter struct {
	Grant
	err  error
	done chan struct{}
}

// startWaiter returns once the call is blocked or has returned.
func startWaiter(t *testing.T, s kvstore.Store, r Request) *waiter {
	w := &waiter{done: make(chan struct{})}
	r.TTL, r.Wait = ttl, Forever
	go func() {
		defer close(w.done)
		w.Grant, w.err = Acquire(t.Context(), s, r)
	}()
	t.Cleanup(func() { <-w.done })
	synctest.Wait()
	return w
}

// holds reports whether the call has succeeded, without letting time pass.
func (w *waiter) holds() bool {
	synctest.Wait()
	select {
	case <-w.done:
		return w.err == nil
	default:
		return false
	}
}

func get(t *testing.T, s kvstore.Store, name string) Lock {
	t.Helper()
	l, err := Get(t.Context(), s, name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func wantKeys(t *testing.T, s *memstore.Store, want ...string) {
	t.Helper()
	slices.Sort(want)
	if got := s.Keys(""); !slices.Equal(got, want) {
		t.Fatalf("the store has the keys %q, want %q", got, want)
	}
}

// statusOf returns the HTTP status of a rejection, or 0.
func statusOf(err error) int {
	if rejection, ok := errors.AsType[*kvstore.Error](err); ok {
		return rejection.Status
	}
	return 0
}
