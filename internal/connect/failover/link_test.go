package failover

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/pace"
)

// withDeadMember runs a test in which the connection to the first member is lost, and cannot be opened again.
func withDeadMember(t *testing.T, interval pace.Interval, test func(*testing.T, *cluster)) {
	simulate(t, 2, func(t *testing.T, c *cluster) {
		for _, m := range c.members {
			m.interval.Store(interval.Milliseconds())
		}
		c.reportLineage()
		c.members[0].server.Stop()
		time.Sleep(time.Minute)
		test(t, c)
	})
}

func (c *cluster) dialsWithin(d time.Duration) int64 {
	before := c.dials.Load()
	time.Sleep(d)
	synctest.Wait()
	return c.dials.Load() - before
}

func TestDeadMember_IsDialedAtThePaceOfTheOthers(t *testing.T) {
	for interval, want := range map[pace.Interval][2]int64{0: {500, 750}, pace.IntervalMax: {20, 100}} {
		withDeadMember(t, interval, func(t *testing.T, c *cluster) {
			if got := c.dialsWithin(10 * time.Minute); got < want[0] || got > want[1] {
				t.Errorf("%d attempts in ten minutes at the interval %v", got, interval.Duration())
			}
		})
	}
}

func TestDeadMember_IsDialedAtOnceIfNoOtherIsConnected(t *testing.T) {
	withDeadMember(t, pace.IntervalMax, func(t *testing.T, c *cluster) {
		c.members[1].server.Stop()
		if got := c.dialsWithin(1300 * time.Millisecond); got < 2 {
			t.Errorf("%d attempts", got)
		}
	})
}

func TestDeadMember_IsDialedIfTheOtherFailsAProbe(t *testing.T) {
	withDeadMember(t, pace.IntervalMax, func(t *testing.T, c *cluster) {
		c.members[1].frozen.Store(true)
		go c.Get(t.Context(), "k")
		if got := c.dialsWithin(3 * time.Second); got == 0 {
			t.Error("no attempt")
		}
	})
}

// afterTwoRestarts runs a test in a large fleet, in which all members but the last have just restarted. It repeats the test, because a
// client reconnects at random times.
func afterTwoRestarts(t *testing.T, test func(_ *testing.T, _ *cluster, last *member)) {
	for range 10 {
		simulate(t, 3, func(t *testing.T, c *cluster) {
			for _, m := range c.members {
				m.interval.Store(pace.IntervalMax.Milliseconds())
				m.handshake.Store(int64(50 * time.Millisecond))
			}
			c.reportLineage()
			for _, m := range c.members[:2] {
				m.stop()
			}
			time.Sleep(time.Minute)
			for _, m := range c.members[:2] {
				m.stopped.Store(false)
			}
			time.Sleep(2 * time.Second)
			test(t, c, c.members[2])
		})
	}
}

func TestRestartedMember_IsDialedIfTheOthersRejectACall(t *testing.T) {
	afterTwoRestarts(t, func(t *testing.T, c *cluster, last *member) {
		last.refusal.Store(fault.HandedBack)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Do(ctx, get); err != nil {
			t.Error(err)
		}
	})
}

func TestRestartedMember_IsDialedAfterATimeoutAtTheOthers(t *testing.T) {
	afterTwoRestarts(t, func(t *testing.T, c *cluster, last *member) {
		last.hungDisk.Store(true)
		if n := c.failures(get); n > 2 {
			t.Errorf("%d reads failed", n)
		}
	})
}

func TestRestartedMember_IsAwaitedWhenTheLastConnectionIsLost(t *testing.T) {
	afterTwoRestarts(t, func(t *testing.T, c *cluster, last *member) {
		last.stop()
		synctest.Wait()
		if _, err := pb.NewKVClient(c.ActiveConnection()).Range(t.Context(), new(pb.RangeRequest)); err != nil { // without WaitForReady
			t.Error(err)
		}
	})
}

func TestRestartedMember_TakesOverAWriteWithoutAPause(t *testing.T) {
	afterTwoRestarts(t, func(t *testing.T, c *cluster, last *member) {
		c.pool.mu.Lock()
		c.pool.mu.position.asked = time.Now() // a renewal would connect to all members
		c.pool.mu.Unlock()
		last.work.Store(int64(time.Second))
		time.AfterFunc(10*time.Millisecond, last.stop)
		began := time.Now()
		if err := c.putOnce(); err != nil || time.Since(began) > 200*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}
