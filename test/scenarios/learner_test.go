package scenarios

import (
	"strings"
	"testing"
	"time"
)

// A member that replaces its disk is a learner at an address that all clients list.
func TestLearner_IsNotFloodedWithHealthChecks(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		learner := c.add("learner", "--spare=1h", "--join="+strings.Join(c.all.Endpoints(), ","))
		learner.start()
		learner.awaitReady()
		packetsWith := func(m *member) int {
			p, before := c.program("", c.members[0].url, m.url), c.clients.Sent()
			defer p.Close()
			for range 10 {
				_, err := p.Put(within(t), "k", "")
				must(t, err)
				time.Sleep(time.Second)
			}
			return c.clients.Sent() - before
		}
		if usual, got := packetsWith(c.members[1]), packetsWith(learner); got > 2*usual {
			t.Errorf("a client sends %d packets if it lists a learner, and otherwise %d", got, usual)
		}
	})
}
