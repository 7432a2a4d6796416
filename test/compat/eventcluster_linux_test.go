//go:build process

package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/internal/netns"
)

// An eventCluster is three members of kvorum or etcd with their default timeouts, each in a network namespace. A relay would need no
// root, but it accepts connections for a dead member and delays new ones, which changes how fast a store recovers.
type eventCluster struct {
	t       *testing.T
	binary  string // named etcd, so that both stores take the same flags
	flags   []string
	members []*eventMember
}

type eventMember struct {
	harness.Member
	space, host string
	address     string // for clients
	client      *clientv3.Client
	process     *launch.Child
}

func startEventCluster(t *testing.T, binary string, flags ...string) *eventCluster {
	c, bridge := &eventCluster{t: t, binary: filepath.Join(t.TempDir(), "etcd")}, netns.NewBridge(t)
	want(t, os.Symlink(binary, c.binary))
	for number := 1; number <= 3; number++ {
		space, host := bridge.Add(number)
		m := &eventMember{space: space, host: host, address: host + ":2379"}
		m.Member = harness.OnHost(fmt.Sprint("m", number), filepath.Join(t.TempDir(), "data"), host)
		m.client = harness.Connect(t, clientv3.Config{Endpoints: []string{m.address}, DialOptions: []grpc.DialOption{harness.Redial}})
		c.members = append(c.members, m)
	}
	c.flags = append(flags, harness.InitialCluster(c.members, func(m *eventMember) harness.Member { return m.Member }))
	for _, m := range c.members {
		c.launch(m)
	}
	c.awaitMembers()
	return c
}

func (c *eventCluster) launch(m *eventMember, more ...string) {
	argv := slices.Concat(netns.In(m.space, c.binary), m.Flags(c.flags...), more)
	m.process = launch.Start(c.t, exec.Command(argv[0], argv[1:]...))
}

// addresses returns those of all members, beginning with the one at an index.
func (c *eventCluster) addresses(first int) (all []string) {
	for i := range c.members {
		all = append(all, c.members[(first+i)%len(c.members)].address)
	}
	return all
}

// insist repeats an operator's request until it succeeds. etcd refuses a change of members for five seconds after one has connected.
func (c *eventCluster) insist(what string, request func(context.Context) error) {
	c.t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		err := request(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			c.t.Fatalf("%s: %v", what, err)
		}
	}
}

func (c *eventCluster) awaitMembers() {
	c.t.Helper()
	for _, m := range c.members {
		c.insist("read at "+m.Name, func(ctx context.Context) error { return errorOf(m.client.Get(ctx, tickKey)) })
	}
}

func (c *eventCluster) leader() *eventMember {
	return harness.AwaitLeader(c.t, c.members, func(m *eventMember) bool { return harness.Leads(c.t.Context(), m.client, m.address) })
}

func (c *eventCluster) idOf(m *eventMember) (id uint64) {
	c.insist("status of "+m.Name, func(ctx context.Context) error {
		status, err := m.client.Status(ctx, m.address)
		if err == nil {
			id = status.Header.MemberId
		}
		return err
	})
	return id
}

// lead makes a member the leader, unless it is.
func (c *eventCluster) lead(m *eventMember) {
	id := c.idOf(m)
	c.insist("move the leadership to "+m.Name, func(ctx context.Context) error {
		if leader := c.leader(); leader != m {
			return errorOf(leader.client.MoveLeader(ctx, id))
		}
		return nil
	})
}

// tickKey changes several times a second while the cluster has a quorum, so a silent watch of it is without service.
const tickKey = "/tick"

// tick writes tickKey at one member until the context ends.
func (m *eventMember) tick(ctx context.Context) {
	for pause.For(ctx, 400*time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		_, _ = m.client.Put(attempt, tickKey, "tick") // the other members are written to as well
		cancel()
	}
}

const (
	// faultTime exceeds the TTL of the programs' locks, and the time for which Patroni repeats a renewal.
	faultTime = 15 * time.Second

	// outageTime is below both.
	outageTime = 4 * time.Second
)

// An event strikes one member, and returns when all members run again.
type event struct {
	name   string
	strike func(*eventCluster, *eventMember)

	isolates bool // it leaves the member without a leader, even if that is a follower
}

var (
	restartEvent = event{name: "restart", strike: func(c *eventCluster, m *eventMember) {
		m.process.Stop()
		c.launch(m)
	}}
	removalEvent = event{name: "removal", strike: (*eventCluster).replace}
	killEvent    = event{name: "kill", strike: func(c *eventCluster, m *eventMember) {
		m.process.Kill()
		time.Sleep(faultTime)
		c.launch(m)
	}}
	freezeEvent = event{name: "freeze", strike: func(_ *eventCluster, m *eventMember) {
		m.process.Signal(syscall.SIGSTOP)
		time.Sleep(faultTime)
		m.process.Signal(syscall.SIGCONT)
	}}
	cutEvent    = event{name: "cut", isolates: true, strike: (*eventCluster).cutOff}
	quorumEvent = event{name: "lost quorum", isolates: true, strike: func(c *eventCluster, survivor *eventMember) {
		for _, m := range harness.Others(c.members, survivor) {
			m.process.Kill()
		}
		time.Sleep(outageTime)
		for _, m := range harness.Others(c.members, survivor) {
			c.launch(m)
		}
	}}
)

// cutOff drops the packets between a member and the others for a while. Clients still reach it.
func (c *eventCluster) cutOff(m *eventMember) {
	drop := func(at, from *eventMember) {
		netns.Run(c.t, netns.In(at.space, "nft", "table ip cut { chain in { type filter hook input priority 0; ip saddr "+from.host+" drop; }; }")...)
	}
	for _, other := range harness.Others(c.members, m) {
		drop(m, other)
		drop(other, m)
	}
	time.Sleep(faultTime)
	for _, each := range c.members {
		netns.Run(c.t, netns.In(each.space, "nft", "delete table ip cut")...)
	}
}

// replace removes a running member, and adds a new one at its addresses, so that the programs still list all members.
func (c *eventCluster) replace(m *eventMember) {
	id, operator := c.idOf(m), harness.Others(c.members, m)[0].client
	// A request that has timed out may have succeeded, so each attempt looks at the members first.
	change := func(what string, wantListed bool, request func(context.Context) error) {
		c.insist(what+" "+m.Name, func(ctx context.Context) error {
			list, err := operator.MemberList(ctx)
			if err != nil || (len(list.Members) == len(c.members)) == wantListed {
				return err
			}
			return request(ctx)
		})
	}
	change("remove", false, func(ctx context.Context) error { return errorOf(operator.MemberRemove(ctx, id)) })
	m.process.ExitCode(c.t)
	time.Sleep(time.Second) // the programs meet its closed port
	want(c.t, os.RemoveAll(m.DataDir))
	change("add", true, func(ctx context.Context) error {
		return errorOf(operator.MemberAdd(ctx, []string{m.AdvertisedPeerURL}))
	})
	c.launch(m, "--initial-cluster-state=existing")
}
