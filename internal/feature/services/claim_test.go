package services

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// contest is a store in which processes register the instance web/n1.
type contest struct {
	*testing.T
	store *memstore.Store
}

func withContest(t *testing.T, test func(contest)) {
	synctest.Test(t, func(t *testing.T) { test(contest{t, memstore.New(t)}) })
}

func process(addr, failing string) *Registration {
	return &Registration{
		Service: "web", ID: "n1", Claim: NewClaim(), Addr: addr, Failing: failing, Weight: 1, TTL: DefaultTTL,
	}
}

// beat sends a heartbeat, whose outcome must be "ok", "replaced" or "waits".
func (c contest) beat(r *Registration, want string) {
	c.Helper()
	result, err := Heartbeat(c.Context(), c.store.Store, r)
	got := "ok"
	switch {
	case InUse(err):
		got = "waits"
	case err != nil:
		c.Fatal(err)
	case result.Replaced != "":
		got = "replaced"
	}
	if got != want {
		c.Fatalf("the heartbeat of %s: %s, want %s", r.Addr, got, want)
	}
}

func (c contest) deregister(r *Registration, wantKeys bool) {
	c.Helper()
	if _, err := Deregister(c.Context(), c.store.Store, r); err != nil || len(c.store.Keys(Prefix)) > 0 != wantKeys {
		c.Fatalf("after deregistering %s: %q, %v", r.Addr, c.store.Keys(Prefix), err)
	}
}

func TestClaim_FirstLiveProcessKeepsTheInstance(t *testing.T) {
	ends := map[string]func(contest, *Registration){
		"killed":       func(contest, *Registration) { time.Sleep(DefaultTTL + time.Second) },
		"deregistered": func(c contest, r *Registration) { c.deregister(r, false) },
		"stopping":     func(c contest, r *Registration) { r.Failing = Stopping; c.beat(r, "ok") },
	}
	for name, end := range ends {
		for _, failing := range []string{"", "disk full"} {
			for _, addr := range []string{"10.0.0.1:80", "10.0.0.2:80"} {
				t.Run(name+" "+failing+" "+addr, func(t *testing.T) {
					withContest(t, func(c contest) {
						first, second := process("10.0.0.1:80", failing), process(addr, "")
						c.beat(first, "ok")
						c.beat(second, "replaced")
						c.beat(first, "replaced")
						for range 10 {
							time.Sleep(DefaultTTL / 3)
							c.beat(second, "waits")
							c.beat(first, "ok")
						}
						c.deregister(second, true)
						end(c, first)
						c.beat(second, "ok")
						c.deregister(first, true)
						c.deregister(second, false)
						if c.store.Leases() > 0 {
							c.Errorf("%d leases are left", c.store.Leases())
						}
					})
				})
			}
		}
	}
}

func TestClaim_RestartIsNeverDelayed(t *testing.T) {
	withContest(t, func(c contest) {
		c.beat(process("10.0.0.1:80", ""), "ok")
		c.beat(process("10.0.0.1:80", ""), "replaced")
		last := process("10.0.0.2:80", "")
		c.beat(last, "replaced")
		c.beat(process("10.0.0.2:80", Exited+": the address is in use"), "waits")
		last.Failing = Exited + ": exit status 1"
		c.beat(last, "ok")
		c.beat(process("10.0.0.2:80", ""), "ok")
	})
}

func TestClaim_YieldsToHeartbeatsWithoutOne(t *testing.T) {
	withContest(t, func(c contest) {
		own, plain := process("10.0.0.1:80", ""), process("10.0.0.2:80", "")
		plain.Claim = nil
		c.beat(own, "ok")
		c.beat(plain, "replaced")
		c.beat(own, "replaced")
		c.beat(plain, "replaced")
		c.beat(own, "waits")
		c.beat(plain, "ok")
		c.deregister(own, true)
	})
}

func TestClaim_RecognizesItsWriteAfterALostResponse(t *testing.T) {
	withContest(t, func(c contest) {
		r := process("10.0.0.1:80", "")
		lossy := c.store.Client(func(call memstore.Call) error {
			if err := call.Execute(); err != nil || !call.Writes() {
				return err
			}
			return context.DeadlineExceeded
		})
		if _, err := Heartbeat(c.Context(), lossy, r); err == nil {
			c.Fatal("the response has arrived")
		}
		c.beat(r, "ok")
	})
}
