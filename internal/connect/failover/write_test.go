package failover

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/fault"
)

// reportHistory makes all members support request IDs, and lets the pool learn that.
func (c *cluster) reportHistory() {
	for _, m := range c.members {
		m.history.Store(1)
	}
	c.pool.Position(c.t.Context())
	synctest.Wait()
}

func (c *cluster) putOnce() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	_, err := c.Do(ctx, put)
	return err
}

func TestWrite_IsRepeatedWithItsID(t *testing.T) {
	eachFault(t, 2, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		c.reportHistory()
		fault(0).Store(true)
		began := time.Now()
		if err := c.putOnce(); err != nil || time.Since(began) > 1500*time.Millisecond {
			t.Fatalf("after %v: %v", time.Since(began), err)
		}
		first := c.members[0].id.Load()
		if second := c.members[1].id.Load(); first != second {
			t.Errorf("the attempts had %v and %v", first, second)
		}
		if c.failures(put) > 0 || c.members[1].id.Load() == first {
			t.Error("later writes have failed, or reused the ID")
		}
	})
}

func TestWrite_IsRepeatedOnlyInItsHistory(t *testing.T) {
	for name, history := range map[string]uint64{"etcd": 0, "restored": 2} {
		for _, frozen := range []bool{false, true} {
			simulate(t, 3, func(t *testing.T, c *cluster) {
				c.reportHistory()
				c.members[1].distance.Store(int64(time.Millisecond)) // its report comes last
				c.members[2].refusal.Store(fault.Timeout)
				c.members[0].frozen.Store(frozen)
				c.members[0].refusal.Store(fault.Timeout)
				c.members[1].history.Store(history)
				if err := c.putOnce(); err == nil || c.members[1].calls.Load() > 0 {
					t.Errorf("%s has received %d attempts: %v", name, c.members[1].calls.Load(), err)
				}
			})
		}
	}
}

func TestWrite_IsNotRepeatedAfterAnEndpointWithoutIDs(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.members[0].refusal.Store(fault.Timeout)
		if err := c.putOnce(); err == nil || c.members[0].calls.Load() != 1 {
			t.Errorf("%d attempts: %v", c.members[0].calls.Load(), err)
		}
	})
}

func TestWrite_StaysUncertainUnlessItsOutcomeIsKnown(t *testing.T) {
	for second, want := range map[*fault.Fault]error{
		fault.HandedBack:       rpctypes.ErrTimeout,
		fault.InvalidAuthToken: rpctypes.ErrTimeout,
		fault.AttemptTooOld:    rpctypes.ErrTimeout,
		fault.NoSpace:          rpctypes.ErrTimeout,
		fault.LeaseNotFound:    rpctypes.ErrLeaseNotFound,
		fault.ResponseGone:     statusOf(fault.ResponseGone),
	} {
		simulate(t, 2, func(t *testing.T, c *cluster) {
			c.reportHistory()
			c.members[0].refusal.Store(fault.Timeout)
			c.members[1].refusal.Store(second)
			if err := c.putOnce(); !errors.Is(err, want) {
				t.Errorf("after %q: %v, want %v", second, err, want)
			}
		})
	}
}

func TestWrite_RenewsAnOutdatedPosition(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.reportHistory()
		c.members[0].refusal.Store(fault.AttemptTooOld)
		c.members[0].distance.Store(int64(time.Millisecond))
		c.members[1].history.Store(2)
		if err := c.putOnce(); err != nil || c.pool.Position(t.Context()).History != 2 {
			t.Errorf("position %v: %v", c.pool.Position(t.Context()), err)
		}
	})
}

func TestWrite_WaitsForASlowReportBeforeItsRepetition(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.reportHistory()
		c.members[0].refusal.Store(fault.Timeout)
		c.members[1].distance.Store(int64(400 * time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		if _, err := c.Do(ctx, put); err != nil || c.members[0].calls.Load() != 1 {
			t.Errorf("%d attempts at the failed member: %v", c.members[0].calls.Load(), err)
		}
	})
}
