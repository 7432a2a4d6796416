package failover

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/pace"
)

// reportHistory makes all members support request IDs, and lets the pool survey them and learn that.
func (c *cluster) reportLineage() {
	for _, m := range c.members {
		m.lineageID.Store(1)
	}
	_ = c.pool.AdmitWrite(c.t.Context()) // they agree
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
		c.reportLineage()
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

func TestTrackRepetitions_ReportsAnAttemptWithoutAnOutcome(t *testing.T) {
	wantRepetition := func(t *testing.T, c *cluster, want bool) {
		t.Helper()
		ctx, wasRepeated := TrackRepetitions(t.Context())
		if _, err := c.Do(ctx, put); err != nil || wasRepeated() != want {
			t.Errorf("repeated: %v, want %v; error: %v", wasRepeated(), want, err)
		}
	}
	eachFault(t, 2, func(t *testing.T, c *cluster, fault func(int) *atomic.Bool) {
		c.reportLineage()
		fault(0).Store(true)
		wantRepetition(t, c, true)
		wantRepetition(t, c, false)
	})
	simulate(t, 1, func(t *testing.T, c *cluster) { // a hedge
		c.reportLineage()
		c.members[0].work.Store(int64(2 * writeLimit))
		wantRepetition(t, c, true)
	})
}

func TestWrite_IsRepeatedOnlyInItsHistory(t *testing.T) {
	for name, lineageID := range map[string]uint64{"etcd": 0, "restored": 2} {
		for _, frozen := range []bool{false, true} {
			simulate(t, 3, func(t *testing.T, c *cluster) {
				c.reportLineage()
				c.members[1].distance.Store(int64(time.Millisecond)) // its report comes last
				c.members[2].refusal.Store(fault.Timeout)
				c.members[0].frozen.Store(frozen)
				c.members[0].refusal.Store(fault.Timeout)
				c.members[1].lineageID.Store(lineageID)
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
			c.reportLineage()
			c.members[0].refusal.Store(fault.Timeout)
			c.members[1].refusal.Store(second)
			if err := c.putOnce(); !errors.Is(err, want) {
				t.Errorf("after %q: %v, want %v", second, err, want)
			}
		})
	}
}

func TestWrite_ReportsTheRejectionOfNestedReads(t *testing.T) {
	nested := func(op clientv3.Op) clientv3.Op {
		return clientv3.OpTxn(nil, []clientv3.Op{get}, []clientv3.Op{clientv3.OpTxn(nil, nil, []clientv3.Op{op})})
	}
	for _, tc := range []struct {
		name string
		op   clientv3.Op
		want error
	}{
		{"get", nested(get), rpctypes.ErrPermissionDenied},
		{"put", nested(put), rpctypes.ErrTimeout},
	} {
		simulate(t, 2, func(t *testing.T, c *cluster) {
			c.reportLineage()
			c.members[0].refusal.Store(fault.Timeout)
			c.members[1].refusal.Store(fault.PermissionRefused)
			if _, err := c.Do(t.Context(), tc.op); !errors.Is(err, tc.want) {
				t.Errorf("with a nested %s: %v, want %v", tc.name, err, tc.want)
			}
		})
	}
}

func TestWrite_RenewsAnOutdatedPosition(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].refusal.Store(fault.AttemptTooOld)
		c.members[0].distance.Store(int64(time.Millisecond))
		c.members[1].lineageID.Store(2)
		if err := c.putOnce(); err != nil || c.pool.Position(t.Context()).History != 2 {
			t.Errorf("position %v: %v", c.pool.Position(t.Context()), err)
		}
	})
}

func TestWrite_WaitsForASlowReportBeforeItsRepetition(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].refusal.Store(fault.Timeout)
		c.members[1].distance.Store(int64(400 * time.Millisecond))
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		if _, err := c.Do(ctx, put); err != nil || c.members[0].calls.Load() != 1 {
			t.Errorf("%d attempts at the failed member: %v", c.members[0].calls.Load(), err)
		}
	})
}

func TestWrite_IsCopiedIfItIsLost(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].losses.Store(1)
		began := time.Now()
		if err := c.putOnce(); err != nil || time.Since(began).Round(time.Millisecond) != writeLimit {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestWrite_ContinuesBesideItsHedges(t *testing.T) {
	for lineageID, attempts := range []int64{1, 5} {
		simulate(t, 1, func(t *testing.T, c *cluster) {
			c.members[0].lineageID.Store(uint64(lineageID))
			c.members[0].work.Store(int64(12 * time.Second))
			began := time.Now()
			if err := c.putOnce(); err != nil || time.Since(began) != 12*time.Second || c.members[0].calls.Load() != attempts {
				t.Errorf("history %d: %d attempts in %v: %v", lineageID, c.members[0].calls.Load(), time.Since(began), err)
			}
		})
	}
}

func TestWrite_StaysUncertainAfterAHedge(t *testing.T) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].work.Store(int64(2 * writeLimit))
		c.members[1].losses.Store(1)
		for _, m := range c.members {
			m.refusal.Store(fault.NoSpace)
		}
		if err := c.putOnce(); !errors.Is(err, rpctypes.ErrTimeout) {
			t.Errorf("got %v, although the hedge may have been executed", err)
		}
	})
}

func TestWrite_IsNotRepeatedByTheLibraryAfterAReset(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.members[0].refusal.Store(&fault.Fault{Code: fault.Code(codes.Canceled), Text: "stream terminated by RST_STREAM"})
		if err := c.putOnce(); err == nil || c.members[0].calls.Load() != 1 {
			t.Errorf("%d attempts: %v", c.members[0].calls.Load(), err)
		}
	})
}

func TestWrite_RenewsThePositionAfterAnIdleTime(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.reportLineage()
		c.members[0].distance.Store(int64(time.Millisecond))
		c.members[0].offset.Store(0x77)
		time.Sleep(5 * time.Second)
		if err := c.putOnce(); err != nil || !strings.HasSuffix(c.members[0].id.Load().(string), "[1-77]") {
			t.Errorf("the write had %v: %v", c.members[0].id.Load(), err)
		}
	})
}

func TestWrite_StaysCertainWhileAProxyHoldsIt(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		proxy := c.members[0]
		proxy.isProxy.Store(true)
		c.reportLineage()
		proxy.work.Store(int64(4 * time.Second))
		proxy.refusal.Store(fault.NoSpace)
		if err := c.putOnce(); err != rpctypes.ErrNoSpace || proxy.calls.Load() != 1 {
			t.Errorf("after %d attempts: %v", proxy.calls.Load(), err)
		}
	})
}

func TestSlowWrites_ReplaceProbesAndStillLeaveAFrozenMemberInASecond(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		for _, m := range c.members {
			m.interval.Store(pace.IntervalMax.Milliseconds())
			m.work.Store(int64(300 * time.Millisecond))
		}
		c.members[0].leads.Store(true)
		c.reportLineage()
		_, before := c.received()
		failed := c.failures(put)
		// In these nine seconds, the pool renews its position twice at the leader.
		if _, probes := c.received(); failed > 0 || probes-before > 2+1 {
			t.Errorf("%d failures and %d probes", failed, probes-before)
		}
		c.members[0].frozen.Store(true)
		began := time.Now()
		if err := c.putOnce(); err != nil || time.Since(began) > 1400*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

func TestQuickWrites_ReplaceProbesOnlyAmongSlowOnes(t *testing.T) {
	var e evidence
	now := time.Now()
	counts := func(after, took time.Duration) bool {
		now = now.Add(after + took)
		e.recordCommit(now.Add(-took), now)
		return e.lastSignFor(now).Equal(now)
	}
	const quick, slow = probeDelay / 2, 2 * probeDelay
	if got := [...]bool{counts(0, quick), counts(0, slow), counts(0, quick), counts(slowMemory, quick)}; got != [...]bool{false, true, true, false} {
		t.Errorf("got %v", got)
	}
}

func TestWrite_FindsANewLeaderWhileItRenewsThePosition(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		c.members[0].leads.Store(true)
		c.reportLineage()
		c.members[0].leads.Store(false)
		c.members[2].leads.Store(true)
		for range 10 {
			time.Sleep(positionInterval / 3)
			_ = c.putOnce()
		}
		before := c.members[2].calls.Load()
		if failed := c.failures(put); failed > 0 || c.members[2].calls.Load()-before != 30 {
			t.Errorf("%d failures, and %d writes at the new leader", failed, c.members[2].calls.Load()-before)
		}
	})
}

func TestWrite_LeavesAStoppingMemberAtOnceUnlessItIsInTheBackground(t *testing.T) {
	timeToLeave := func(mark func(context.Context) context.Context) (took time.Duration) {
		simulate(t, 2, func(t *testing.T, c *cluster) {
			for _, m := range c.members {
				m.interval.Store(pace.IntervalMax.Milliseconds())
			}
			c.reportLineage()
			c.members[0].refusal.Store(fault.Stopped)
			began := time.Now()
			var writes sync.WaitGroup
			for range 40 {
				writes.Go(func() {
					if _, err := c.Do(mark(t.Context()), put); err != nil {
						t.Error(err)
					}
				})
			}
			writes.Wait()
			took = time.Since(began)
			if c.members[0].calls.Load() < 10 {
				t.Errorf("only %d writes have reached the member that stops", c.members[0].calls.Load())
			}
		})
		return took
	}
	if took := timeToLeave(context.WithoutCancel); took > promptBase {
		t.Errorf("the writes of an application have taken %v", took)
	}
	if took := timeToLeave(Background); took < writeLimit/2 {
		t.Errorf("background writes have taken only %v", took)
	}
}

func TestWrite_WaitsForTheBudgetFromItsSecondRepetition(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.members[0].interval.Store(pace.IntervalMax.Milliseconds())
		c.reportLineage()
		c.members[0].refusal.Store(fault.Timeout)
		var writes sync.WaitGroup
		for range 20 {
			writes.Go(func() { _ = c.putOnce() }) // it fails in the end
		}
		time.Sleep(writeLimit / 2)
		if calls := c.members[0].calls.Load(); calls > 2*20 {
			t.Errorf("20 writes have made %d attempts", calls)
		}
		writes.Wait()
	})
}
