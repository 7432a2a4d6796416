package members

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A member that replaces its disk is a learner at an address that all clients list.
func TestLearner_IsNotFloodedWithHealthChecks(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		learner := c.Add("learner", "--spare=1h", "--join="+strings.Join(c.URLs(), ","))
		learner.Start()
		packetsWith := func(m *cluster.Member) int {
			p, before := c.User().At(c.Members[0].URL, m.URL).Client(), c.Clients.Sent()
			defer p.Close()
			for range 10 {
				_, err := p.Put(within(t), "k", "")
				must(t, err)
				time.Sleep(time.Second)
			}
			return c.Clients.Sent() - before
		}
		if usual, got := packetsWith(c.Members[1]), packetsWith(learner); got > 2*usual {
			t.Errorf("a client sends %d packets if it lists a learner, and otherwise %d", got, usual)
		}
	})
}

// A proxy or balancer may reach only a learner for a moment, as after a restore.
func TestLearner_EndsNoWorkerOrWaitingLock(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		learner := c.Add("learner", "--spare=1h", "--join="+strings.Join(c.URLs(), ","))
		learner.Start()
		handle := func(context.Context, client.Job) error { return nil }
		if _, err := learner.User().Client().Enqueue(within(t), "q", nil, nil); !strings.Contains(fmt.Sprint(err), "learner") {
			t.Errorf("an enqueue at a learner: %v", err)
		}

		front, voter := netip.AddrPortFrom(cluster.Address(99), 379), c.Members[0]
		lead := func(to *cluster.Member) {
			c.Clients.Redirect(map[netip.AddrPort]netip.AddrPort{front: netip.MustParseAddrPort(to.Addr)})
		}
		lead(voter)
		_, err := c.Members[1].User().Client().Lock(within(t), "l", nil)
		must(t, err)
		p, ended := c.User().At("http://"+front.String()).Client(), make(chan error, 5)
		direct := c.User().At(voter.URL, learner.URL).Client() // its first poll moves to the learner without failing
		go func() { ended <- direct.Work(t.Context(), "q", handle, nil) }()
		go func() { ended <- p.Work(t.Context(), "q", handle, nil) }()
		go func() {
			_, err := p.Lock(t.Context(), "l", nil)
			ended <- err
		}()
		late := learner.User().Client()
		go func() { ended <- late.Work(t.Context(), "q", handle, nil) }()
		go func() { ended <- errorOf(late.Lock(t.Context(), "l", nil)) }()
		time.Sleep(time.Second)
		lead(learner)
		voter.Kill()
		time.Sleep(8 * time.Second)
		for range len(ended) {
			t.Errorf("a call has ended: %v", <-ended)
		}
	})
}

// The new member has over 90 % of the log, but lags by more than an election timeout.
func TestJoin_IsNotPromotedWhileFarBehind(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		write := func(count int, pause time.Duration) {
			for range count {
				_, err := c.Store().Put(within(t), "key", "")
				must(t, err)
				time.Sleep(pause)
			}
		}
		isVoter := func() bool {
			r, err := c.Store().MemberList(within(t))
			must(t, err)
			return slices.ContainsFunc(r.Members, func(m *pb.Member) bool { return m.Name == "late" && !m.IsLearner })
		}
		write(200, 0)
		late := c.Add("late", "--join="+strings.Join(c.URLs(), ","))
		late.Host.SetDistance(700 * time.Millisecond)
		late.Launch()
		write(400, 100*time.Millisecond)
		if isVoter() {
			t.Fatal("the member was promoted while it was behind")
		}
		late.Host.SetDistance(0)
		wait.For(t, "the promotion", isVoter)
	})
}
