package failover

import (
	"testing"
	"testing/synctest"
	"time"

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
