package scenarios

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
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

// A proxy or balancer may reach only a learner for a moment, as after a restore.
func TestLearner_EndsNoWorkerOrWaitingLock(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		learner := c.add("learner", "--spare=1h", "--join="+strings.Join(c.all.Endpoints(), ","))
		learner.start()
		learner.awaitReady()
		handle := func(context.Context, client.Job) error { return nil }
		if _, err := c.program("", learner.url).Enqueue(within(t), "q", nil, nil); !strings.Contains(fmt.Sprint(err), "learner") {
			t.Errorf("an enqueue at a learner: %v", err)
		}

		front, voter := netip.AddrPortFrom(address(99), 379), c.members[0]
		lead := func(to *member) {
			c.clients.Redirect(map[netip.AddrPort]netip.AddrPort{front: netip.MustParseAddrPort(strings.TrimPrefix(to.url, "http://"))})
		}
		lead(voter)
		_, err := c.program("", c.members[1].url).Lock(within(t), "l", nil)
		must(t, err)
		p, ended := c.program("", "http://"+front.String()), make(chan error, 5)
		direct := c.program("", voter.url, learner.url) // its first poll moves to the learner without failing
		go func() { ended <- direct.Work(t.Context(), "q", handle, nil) }()
		go func() { ended <- p.Work(t.Context(), "q", handle, nil) }()
		go func() {
			_, err := p.Lock(t.Context(), "l", nil)
			ended <- err
		}()
		late := c.program("", learner.url)
		go func() { ended <- late.Work(t.Context(), "q", handle, nil) }()
		go func() { ended <- errorOf(late.Lock(t.Context(), "l", nil)) }()
		time.Sleep(time.Second)
		lead(learner)
		voter.kill()
		time.Sleep(8 * time.Second)
		for range len(ended) {
			t.Errorf("a call has ended: %v", <-ended)
		}
	})
}
