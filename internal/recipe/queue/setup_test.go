package queue

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// name is the queue that a client uses.
const name = "q"

// client calls one Module as one Caller. Its methods fail the test after an error.
type client struct {
	t      *testing.T
	store  *memstore.Store
	module *Module
	caller Caller
}

// withQueue runs a test with an empty store and a simulated clock.
func withQueue(t *testing.T, test func(*testing.T, client)) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(t)
		test(t, client{t: t, store: s, caller: Caller{Store: s.Store}}.atNewHost())
	})
}

// atNewHost returns a client of another member or proxy.
func (c client) atNewHost() client {
	c.module, _ = start(c.t, coord.Host{Store: c.store.Store})
	return c
}

// as returns a client with other credentials, whose calls of the store are intercepted.
func (c client) as(key string, intercept func(memstore.Call) error) client {
	c.caller = Caller{Store: c.store.Client(intercept), Key: key}
	return c
}

func start(t *testing.T, host coord.Host) (_ *Module, stop func()) {
	host.Logger = slog.New(slog.DiscardHandler)
	m, done := NewModule(host), make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(done)
		m.Run(ctx)
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return m, stop
}

func (c client) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c client) put(p Put) Added {
	c.t.Helper()
	added, err := c.module.Put(c.t.Context(), c.caller, name, p)
	c.check(err)
	return added
}

// take requires the job with an ID, or none for the ID 0.
func (c client) take(how Take, id int64) *Claim {
	c.t.Helper()
	claim, err := c.module.Take(c.t.Context(), c.caller, name, how)
	c.check(err)
	if claim == nil && id != 0 || claim != nil && claim.ID != id {
		c.t.Fatalf("took %+v, want job %d", claim, id)
	}
	return claim
}

// takeAfter requires that a job becomes free after a time. Shared leases may add a second.
func (c client) takeAfter(least time.Duration, id int64) *Claim {
	c.t.Helper()
	began := time.Now()
	claim := c.take(Take{Wait: least + time.Minute}, id)
	if waited := time.Since(began); waited < least || waited > least+time.Second {
		c.t.Fatalf("job %d was free after %v, want %v", id, waited, least)
	}
	return claim
}

func (c client) acknowledge(claim *Claim) error {
	return c.module.Acknowledge(c.t.Context(), c.caller, name, claim.Receipt)
}

func (c client) release(claim *Claim, how Release) Released {
	c.t.Helper()
	released, err := c.module.Release(c.t.Context(), c.caller, name, claim.Receipt, how)
	c.check(err)
	return released
}

// wantCounts compares the numbers of jobs.
func (c client) wantCounts(want Info) {
	c.t.Helper()
	got, err := Get(c.t.Context(), c.store.Store, name)
	c.check(err)
	if got.Name, got.Oldest = "", nil; got != want {
		c.t.Fatalf("the queue is %+v, want %+v", got, want)
	}
}

// statusOf returns the HTTP status of a rejection, or 0.
func statusOf(err error) int {
	if rejection, ok := errors.AsType[*coord.Error](err); ok {
		return rejection.Status
	}
	return 0
}
