//go:build process

package crash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/harness"
	"github.com/kvorum/kvorum/internal/testenv/network"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// clusterFlags make elections fast, and send snapshots to followers that are
// slightly behind.
var clusterFlags = []string{
	"--heartbeat-interval=50", "--election-timeout=500",
	"--snapshot-count=10", "--snapshot-catchup-entries=10",
	"--strict-reconfig-check=false", "--logger=zap",
}

// steadyFlags are for tests that depend on who the leader is: members wait long
// before they start an election, so that a busy machine causes none. Leadership
// still can be transferred.
var steadyFlags = slices.Concat(clusterFlags, []string{"--election-timeout=10000"})

// cluster is a set of servers that form a cluster.
type cluster struct {
	t       testing.TB
	flags   []string
	network *network.Network                      // between the members; nil: direct connections
	secure  func(*clusterMember) (flags []string) // flags for TLS; nil: clear text
	program string                                // of new members; default: the server of this tree
	members []*clusterMember
	c       *clientv3.Client // connected to all members
}

type clusterMember struct {
	site
	program string
	name    string
	url     string   // advertised to the other members
	flags   []string // of this member only
	id      uint64   // set once it has started
	*process
	client *clientv3.Client
}

// newCluster returns a cluster that serves.
func newCluster(t testing.TB, size int, flags []string) *cluster {
	t.Helper()
	c := &cluster{t: t, flags: flags}
	c.bootstrap(size)
	return c
}

// bootstrap creates members and starts them.
func (c *cluster) bootstrap(size int) {
	c.t.Helper()
	for range size {
		c.newMember()
	}
	harness.StartCluster(c.t, c.members, harness.Backend[*clusterMember]{
		Identify: (*clusterMember).identity, Timeout: timeout,
		Probe: func(m *clusterMember, ctx context.Context) error { return probeRead(ctx, m.client) },
		Launch: func(m *clusterMember, initialCluster string) harness.Process {
			return c.launch(m, initialCluster, "new")
		},
	})
	c.ready()
}

// ready waits until all members serve, and connects the cluster's client.
func (c *cluster) ready() {
	c.t.Helper()
	var endpoints []string
	for _, m := range c.members {
		m.ready(c.t, m.client)
		m.id = c.status(m).Header.MemberId
		endpoints = append(endpoints, m.addr)
	}
	c.c = client(c.t, endpoints...)
}

// newMember adds a member that has not started.
func (c *cluster) newMember() *clusterMember {
	m := &clusterMember{site: newSite(c.t), program: cmp.Or(c.program, kvorum), name: fmt.Sprintf("m%d", len(c.members))}
	m.client = m.site.client(c.t)
	m.url = "http://" + m.peer
	if c.network != nil {
		m.url = "http://" + c.network.Listen(c.t, m.peer)
	}
	if c.secure != nil {
		m.url = "https://" + m.peer
		m.flags = append(c.secure(m), "--listen-peer-urls="+m.url)
	}
	c.members = append(c.members, m)
	return m
}

func (m *clusterMember) identity() harness.Member {
	identity := m.site.identity()
	identity.Name = m.name
	identity.AdvertisedPeerURL = m.url
	return identity
}

func (c *cluster) start(m *clusterMember, state string) {
	c.t.Helper()
	c.launch(m, harness.InitialCluster(c.members, (*clusterMember).identity), state)
}

func (c *cluster) launch(m *clusterMember, initialCluster, state string) *process {
	c.t.Helper()
	own := m.identity().Flags(initialCluster, "--initial-cluster-state="+state)
	m.process = start(c.t, slices.Concat([]string{m.program, "server"}, own, c.flags, m.flags)...)
	return m.process
}

func (c *cluster) status(m *clusterMember) *clientv3.StatusResponse {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	s, err := m.client.Status(ctx, m.addr)
	if err != nil {
		c.t.Fatalf("status of %s: %v\n%s", m.name, err, m.Log)
	}
	return s
}

// leader returns the leader.
func (c *cluster) leader() *clusterMember {
	c.t.Helper()
	return harness.AwaitLeader(c.t, c.members, func(m *clusterMember) bool { return m.leads(c.t.Context()) })
}

func (c *cluster) others(m *clusterMember) []*clusterMember { return harness.Others(c.members, m) }

// leads reports whether the member considers itself the leader.
func (m *clusterMember) leads(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	return harness.Leads(ctx, m.client, m.addr)
}

// list returns the member list of this member.
func (m *clusterMember) list(t testing.TB) (members []*pb.Member) {
	t.Helper()
	err := insist(t, func() error {
		r, err := m.client.MemberList(t.Context())
		if err == nil {
			members = r.Members
		}
		return err
	})
	if err != nil {
		t.Fatalf("members according to %s: %v\n%s", m.name, err, m.Log)
	}
	return members
}

func (c *cluster) await(what string, is func() bool) {
	c.t.Helper()
	wait.For(c.t, what, is)
}

// awaitLog waits until a member has logged a line with all these words.
func (c *cluster) awaitLog(m *clusterMember, words ...string) {
	c.t.Helper()
	harness.AwaitLog(c.t, m.name, m, m.Log.String, words...)
}

// insist retries a request while no member can serve it, as a client has to:
// connections end with a member, and a leader without CPU time may lose its
// leadership.
func insist(t testing.TB, ask func() error) (err error) {
	t.Helper()
	wait.For(t, "an answer", func() bool {
		err = ask()
		return !unanswered(err)
	})
	return err
}

func unanswered(err error) bool {
	var refusal rpctypes.EtcdError
	if errors.As(err, &refusal) {
		return refusal.Code() == codes.Unavailable
	}
	return status.Code(err) == codes.Unavailable
}

// wantKeys verifies that every member holds these keys.
func (c *cluster) wantKeys(keys []string) {
	c.t.Helper()
	for _, m := range c.members {
		r, err := m.client.Get(c.t.Context(), "", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithSerializable())
		if err != nil {
			c.t.Fatal(err)
		}
		there := map[string]bool{}
		for _, kv := range r.Kvs {
			there[string(kv.Key)] = true
		}
		for _, key := range keys {
			if !there[key] {
				c.t.Fatalf("%s has lost %s", m.name, key)
			}
		}
	}
}

// wantEqual waits until all running members hold the same data, and verifies
// that none has a CORRUPT alarm.
func (c *cluster) wantEqual() {
	c.t.Helper()
	for _, m := range c.members {
		if m.Running() {
			var r *clientv3.AlarmResponse
			err := insist(c.t, func() (err error) { r, err = m.client.AlarmList(c.t.Context()); return err })
			if err != nil || len(r.Alarms) > 0 {
				c.t.Errorf("alarms %v, %v", r, err)
			}
			break
		}
	}
	var sums []string
	c.await("equal members", func() bool {
		sums = nil
		for _, m := range c.members {
			if m.Running() {
				h, err := m.client.HashKV(c.t.Context(), m.addr, 0)
				if unanswered(err) {
					return false
				}
				if err != nil {
					c.t.Fatalf("%s: %v\n%s", m.name, err, m.Log)
				}
				sums = append(sums, fmt.Sprintf("%s: revision %d hash %x", m.name, h.Header.Revision, h.Hash))
			}
		}
		for _, s := range sums {
			if s[strings.Index(s, ":"):] != sums[0][strings.Index(sums[0], ":"):] {
				return false
			}
		}
		return true
	})
}

func TestKilledMember_LosesNothing(t *testing.T) {
	t.Parallel()
	// Keys are compared and compacted all the while: nothing of this is a
	// difference.
	c := &cluster{t: t, flags: slices.Concat(clusterFlags, []string{"--corrupt-check-time=300ms", "--auto-compaction-retention=1s"})}
	c.bootstrap(3)
	type ack struct {
		key string
		at  time.Time
	}
	var mu sync.Mutex
	var acks []ack
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("%d/%06d", w, n)
				one, cancel := context.WithTimeout(ctx, time.Second)
				_, err := c.c.Put(one, key, key)
				cancel()
				if err == nil {
					mu.Lock()
					acks = append(acks, ack{key, time.Now()})
					mu.Unlock()
				}
			}
		})
	}
	written := func() int { mu.Lock(); defer mu.Unlock(); return len(acks) }

	for round := range 3 {
		from := written()
		c.await("writes", func() bool { return written() > from+200 })
		m := c.leader()
		if round == 1 { // a follower this time
			m = c.others(m)[0]
		}
		m.Kill()
		killed := time.Now()
		c.await("writes after the kill", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return acks[len(acks)-1].at.After(killed.Add(50 * time.Millisecond))
		})
		t.Logf("%s killed: writes resumed after %v", m.name, time.Since(killed).Round(time.Millisecond))
		from = written()
		c.await("more writes", func() bool { return written() > from+100 })
		c.start(m, "new")
		m.ready(t, m.client)
	}
	stop()
	writers.Wait()
	c.wantEqual()
	var keys []string
	for _, a := range acks {
		keys = append(keys, a.key)
	}
	c.wantKeys(keys)
}

// refusedWith reports whether a client was refused with f.
func refusedWith(err error, f *fault.Fault) bool { return err != nil && err.Error() == f.Text }
