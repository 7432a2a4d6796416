//go:build process

package crash

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

// ways returns the ways from some members to others.
func ways(from, to []*clusterMember) (all []network.Way) {
	for _, a := range from {
		for _, b := range to {
			if a != b {
				all = append(all, network.Way{From: a.id, To: b.id})
			}
		}
	}
	return all
}

// around returns the ways from some members to all others, and back.
func (c *cluster) around(some ...*clusterMember) (out, in []network.Way) {
	others := slices.DeleteFunc(slices.Clone(c.members), func(m *clusterMember) bool { return slices.Contains(some, m) })
	return ways(some, others), ways(others, some)
}

// keepOutput saves the members' logs if the test fails.
func (c *cluster) keepOutput() {
	if !c.t.Failed() {
		return
	}
	dir, err := os.MkdirTemp("", "kvorum-output-")
	if err != nil {
		c.t.Error(err)
		return
	}
	for _, m := range c.members {
		if err := os.WriteFile(filepath.Join(dir, m.name), []byte(m.Log.String()), 0o600); err != nil {
			c.t.Error(err)
		}
	}
	c.t.Logf("logs of the members: %s", dir)
}

// nemesis disturbs a cluster and returns a function that ends the disturbance.
type nemesis struct {
	name string
	do   func(c *cluster, rng *rand.Rand) (undo func())
}

// troubled disturbs ways. Afterwards, their connections continue or are closed,
// so that messages are late or lost.
func (c *cluster) troubled(rng *rand.Rand, what network.Fault, on []network.Way) (undo func()) {
	c.network.Set(what, on...)
	return func() {
		c.network.Set(network.Fault{}, on...)
		if rng.IntN(2) == 0 {
			c.network.Cut(on...)
		}
	}
}

func (c *cluster) any(rng *rand.Rand) *clusterMember { return c.members[rng.IntN(len(c.members))] }

// killed kills members.
func (c *cluster) killed(some ...*clusterMember) (undo func()) {
	for _, m := range some {
		m.Kill()
	}
	return func() {
		for _, m := range some {
			if !m.Running() {
				c.start(m, "new")
			}
		}
	}
}

// paused returns once a member has stopped. After the signal alone, its other threads run until one is scheduled to handle it.
func paused(m *clusterMember) (undo func()) {
	p := m.process
	_ = p.Process.Signal(syscall.SIGSTOP) // or it is dead
	for began := time.Now(); p.executes() && time.Since(began) < timeout; {
		time.Sleep(time.Millisecond)
	}
	return func() { _ = p.Process.Signal(syscall.SIGCONT) }
}

// executes reports whether the process has neither stopped nor ended.
func (p *process) executes() bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Process.Pid))
	return err == nil && p.Running() && !strings.Contains(string(status), "State:\tT")
}

// whoLeads calls do with the leader, if there is one.
func (c *cluster) whoLeads(do func(*clusterMember)) {
	for _, m := range c.members {
		if m.leads(c.t.Context()) {
			do(m)
			return
		}
	}
}

var nemeses = []nemesis{
	{"kill one", func(c *cluster, rng *rand.Rand) func() { return c.killed(c.any(rng)) }},
	{"kill the leader", func(c *cluster, rng *rand.Rand) func() {
		undo := func() {}
		c.whoLeads(func(m *clusterMember) { undo = c.killed(m) })
		return undo
	}},
	{"kill all", func(c *cluster, rng *rand.Rand) func() { return c.killed(c.members...) }},
	{"pause one", func(c *cluster, rng *rand.Rand) func() { return paused(c.any(rng)) }},
	{"pause the leader", func(c *cluster, rng *rand.Rand) func() {
		undo := func() {}
		c.whoLeads(func(m *clusterMember) { undo = paused(m) })
		<-time.After(time.Second) // until another one leads
		return undo
	}},
	{"isolate", func(c *cluster, rng *rand.Rand) func() {
		out, in := c.around(c.any(rng))
		return c.troubled(rng, network.Fault{Hold: true}, append(out, in...))
	}},
	{"refuse", func(c *cluster, rng *rand.Rand) func() {
		out, in := c.around(c.any(rng))
		return c.troubled(rng, network.Fault{Refuse: true}, append(out, in...))
	}},
	{"mute", func(c *cluster, rng *rand.Rand) func() {
		out, _ := c.around(c.any(rng))
		return c.troubled(rng, network.Fault{Hold: true}, out)
	}},
	{"deafen", func(c *cluster, rng *rand.Rand) func() {
		_, in := c.around(c.any(rng))
		return c.troubled(rng, network.Fault{Hold: true}, in)
	}},
	{"part two", func(c *cluster, rng *rand.Rand) func() {
		a := rng.IntN(len(c.members))
		two := []*clusterMember{c.members[a], c.members[(a+1)%len(c.members)]}
		return c.troubled(rng, network.Fault{Hold: true}, ways(two, two))
	}},
	{"split all", func(c *cluster, rng *rand.Rand) func() {
		return c.troubled(rng, network.Fault{Hold: true}, ways(c.members, c.members))
	}},
	{"slow", func(c *cluster, rng *rand.Rand) func() {
		out, in := c.around(c.any(rng))
		return c.troubled(rng, network.Fault{Delay: time.Duration(1+rng.IntN(40)) * time.Millisecond}, append(out, in...))
	}},
	{"cut", func(c *cluster, rng *rand.Rand) func() {
		c.network.Cut(ways(c.members, c.members)...)
		return func() {}
	}},
}

// TestFaultyCluster_LosesNothing lets clients use all members while members
// die, pause and are disconnected, one after the other and together, and checks
// the history that the clients observed. Then all members must hold the same
// data.
func TestFaultyCluster_LosesNothing(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	seed := testenv.Seed(t)
	until := time.Now().Add(testenv.Duration(2*time.Second, 4*time.Second, testenv.CampaignSize(30*time.Second, 2*time.Minute)))
	rng := rand.New(rand.NewPCG(seed, 0))
	c := &cluster{t: t, flags: clusterFlags, network: network.New()}
	c.bootstrap(3)
	defer c.keepOutput()
	var clients []*clientv3.Client
	for _, m := range c.members {
		clients = append(clients, m.site.client(t), m.site.client(t), m.site.client(t))
	}
	seen := watch(t, seed, time.Second, clients...)

	did := map[string]int{}
	var slowest time.Duration
	for time.Now().Before(until) {
		var undo []func()
		for again := true; again; again = rng.IntN(3) == 0 && len(undo) < 3 {
			one := nemeses[rng.IntN(len(nemeses))]
			did[one.name]++
			undo = append(undo, one.do(c, rng))
			<-time.After(time.Duration(rng.IntN(800)) * time.Millisecond)
			seen.epoch.Add(1)
		}
		for _, end := range undo {
			end()
		}
		if rng.IntN(4) == 0 {
			continue // the members have no time to recover
		}
		before, from := seen.acks.Load(), time.Now()
		c.await("clients to be answered again", func() bool { return seen.acks.Load() > before+50 })
		slowest = max(slowest, time.Since(from))
	}

	for _, m := range c.members {
		m.ready(t, m.client)
	}
	seen.stop()
	c.wantEqual()
	seen.verify(c.c)
	t.Logf("%v; slowest recovery %v", did, slowest.Round(time.Millisecond))
}
