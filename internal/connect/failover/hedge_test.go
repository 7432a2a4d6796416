package failover

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/pace"
)

// holdElection lets the pool see that no member has a leader for a while.
func (c *cluster) holdElection() {
	c.watch()
	for _, isLeaderless := range []bool{true, false} {
		for _, m := range c.members {
			m.cutOff.Store(isLeaderless)
		}
		time.Sleep(6 * time.Second)
	}
}

// slowRead returns the number of requests that one slow read causes.
func (c *cluster) slowRead(takes time.Duration) int64 {
	before, _ := c.received()
	for _, m := range c.members {
		m.work.Store(int64(takes))
	}
	began := time.Now()
	if _, err := c.Do(Background(c.t.Context()), get); err != nil || time.Since(began) != takes {
		c.t.Errorf("a read of %v has taken %v: %v", takes, time.Since(began), err)
	}
	after, _ := c.received()
	return after - before
}

func TestRead_ContinuesBesideItsHedgesWhileChecksAreRefused(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		c.holdElection()
		if n := c.slowRead(time.Second); n != 4 { // after 0.2, 0.4 and 0.7 s
			t.Errorf("%d requests soon after a refusal", n)
		}
		time.Sleep(lossMemory)
		if n := c.slowRead(time.Minute); n != 1 {
			t.Errorf("%d requests long after a refusal", n)
		}
	})
}

func TestSlowStreams_FinishAlthoughTheirHedgesReplaceThem(t *testing.T) {
	for method, takes := range map[string]time.Duration{
		pb.Lease_LeaseKeepAlive_FullMethodName: 400 * time.Millisecond,
		pb.KV_RangeStream_FullMethodName:       3 * time.Second,
	} {
		simulate(t, 1, func(t *testing.T, c *cluster) {
			c.holdElection()
			c.members[0].work.Store(int64(takes))
			err := c.request(method).RecvMsg(new(emptypb.Empty))
			for i := 0; i < 2 && Moved(err) && rules[method] == renews; i++ { // its caller opens it again
				err = c.request(method).RecvMsg(new(emptypb.Empty))
			}
			if err != nil {
				t.Errorf("%s: %v", method, err)
			}
		})
	}
}

func TestLargeFleet_LimitsTheHedgesOfReadsAtASlowMember(t *testing.T) {
	// An only endpoint may be a balancer. For lossMemory after an election, it gets the hedges that the budget allows.
	for size, requestsMax := range map[int]int64{1: 7, 3: 1} {
		simulate(t, size, func(t *testing.T, c *cluster) {
			for _, m := range c.members {
				m.interval.Store(pace.IntervalMax.Milliseconds())
			}
			c.reportLineage()
			c.holdElection()
			_, before := c.received()
			n := c.slowRead(30 * time.Second)
			if _, probes := c.received(); n > requestsMax || probes-before > 14 { // one in 4.5 s, each for the watch and the read
				t.Errorf("%d endpoints: %d requests and %d probes", size, n, probes-before)
			}
		})
	}
}

func TestLargeFleet_KeepsItsStreamAtAMemberThatWasSlowForACall(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		for _, m := range c.members {
			m.interval.Store(pace.IntervalMax.Milliseconds())
		}
		c.failures(get)
		s, err := pb.NewWatchClient(c.ActiveConnection()).Watch(Background(t.Context()))
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() { ended <- s.RecvMsg(new(pb.WatchResponse)) }()
		for _, m := range c.members {
			c.failures(get)
			m.distance.Store(int64(2 * time.Second))
			for range c.members { // one of them reaches the slow member, and moves
				if _, err := c.Do(t.Context(), get); err != nil {
					t.Fatal(err)
				}
			}
			m.distance.Store(0)
			time.Sleep(2 * probeTimeout)
		}
		if len(ended) > 0 {
			t.Errorf("the stream has ended: %v", <-ended)
		}
	})
}

func TestReconnecting_IsNotChargedWithoutASpare(t *testing.T) {
	simulate(t, 3, func(t *testing.T, c *cluster) {
		for _, m := range c.members {
			m.interval.Store(pace.IntervalMax.Milliseconds())
		}
		c.failures(get)
		c.members[0].server.Stop()
		time.Sleep(10 * time.Minute)
		if delay := c.pool.Budget().Spend(heartbeat.DelayMax); delay > 0 || c.dials.Load() < 20 {
			t.Errorf("after %d attempts to connect, a repetition waits %v", c.dials.Load(), delay)
		}
	})
}
