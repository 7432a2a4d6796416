package leader

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// alternate lets two leaders take turns, and returns the one that leads now.
func alternate(c *testCluster, o LeaseOptions) (next func() *testLeader) {
	leaders, term := []*testLeader{c.newLeader(o), c.newLeader(o)}, state.Term(1)
	return func() *testLeader {
		leaders[term%2].leadership.SetTerm(0)
		term++
		leaders[term%2].lead(term)
		return leaders[term%2]
	}
}

func TestAbandonedLease_ExpiresAcrossShortTerms(t *testing.T) {
	for _, tt := range []struct{ ttl, term time.Duration }{
		{5 * time.Second, 2500 * time.Millisecond},
		{15 * time.Second, 13 * time.Second},
		{60 * time.Second, 3 * time.Second},
		{310 * time.Second, 4 * time.Minute},
		{time.Hour, 4 * time.Minute},
	} {
		t.Run(fmt.Sprint(tt.ttl, "/", tt.term), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t)
				next := alternate(c, LeaseOptions{})
				c.grant(1, int64(tt.ttl/time.Second))
				c.grant(2, 5)
				var m *testLeader
				const step = 500 * time.Millisecond
				for now := time.Duration(0); len(c.ids()) == 2; now += step {
					if now > 2*tt.ttl+tt.term {
						t.Fatalf("the lease still exists after %v", now)
					}
					if now%tt.term == 0 {
						m = next()
					}
					if now%(3*step) == 0 {
						m.renew(5, 2)
					}
					time.Sleep(step)
				}
				if took := time.Since(c.began); took < tt.ttl {
					t.Errorf("expired after %v", took)
				}
				m.renew(5, 2)
			})
		})
	}
}

func TestRenewedLeases_CauseNoWritesInStableTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		next := alternate(c, LeaseOptions{})
		m := next()
		m.Checkpoint(t.Context())
		if c.at(time.Hour); c.commands() != 0 {
			t.Errorf("%d commands without leases", c.commands())
		}
		c.grant(1, 9)
		m = next()
		time.Sleep(3 * time.Second)
		m.renew(9, 1)
		before := c.commands()
		for range 200 {
			time.Sleep(3 * time.Second)
			m.Checkpoint(t.Context())
			m.renew(9, 1)
		}
		if n := c.commands() - before; n != 0 {
			t.Errorf("%d commands for a renewed lease", n)
		}
	})
}

func TestOutage_RestoresFullTTLOfShortLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.grant(1, 10)
		c.grant(2, 3600)
		outage := false
		next := alternate(c, LeaseOptions{AfterOutage: func() bool { return outage }})
		next()
		c.at(9*time.Second, 1, 2)
		outage = true
		next().left(1, 10)
		outage = false
		m := next() // an election right after the outage must not find the old checkpoint
		m.left(1, 10)
		m.left(2, 3600-8+1)
	})
}

func TestCheckpoint_CarriesTimeToNextLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		next := alternate(c, LeaseOptions{Batch: 2})
		m := next()
		for id := range int64(5) {
			c.grant(id+1, 60)
		}
		time.Sleep(50 * time.Second)
		m.renew(60, 5)
		m.Checkpoint(t.Context())
		m = next()
		for id := range state.LeaseID(4) {
			m.left(id+1, 10+1)
		}
		m.left(5, 60)

		// It gives up if nothing commits.
		c.set(func() { c.mu.hold = make(chan struct{}) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if m.Checkpoint(ctx); ctx.Err() == nil {
			t.Error("returned before the checkpoints were applied")
		}
	})
}
