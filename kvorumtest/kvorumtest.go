// Package kvorumtest runs clusters for tests. Their members are real servers in the
// process of the test, which can kill them, start them again, and cut the
// connections between them. The example of [Start] shows a test that kills the leader.
//
// A test that needs a single server, or other settings for each of them, can also use
// kvorum.Start.
package kvorumtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/devcluster"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
)

// Cluster is a cluster that ends with its test. Its members are numbered from 0. Its
// methods fail the test if they cannot do what they are for; they must be called from
// the goroutine of the test.
type Cluster struct {
	t       testing.TB
	members *devcluster.Cluster
	client  *clientv3.Client
}

// stepTimeout is the timeout for steps that take less than a second unless the machine is very busy.
const stepTimeout = time.Minute

// Start runs a cluster of n voting members until the test ends, and returns when all
// of them serve clients. Flags are settings of "kvorum server" for each member, such as
// "--quota-backend-bytes=1MiB".
//
// The members log to the test's output, which "go test" shows if the test fails. They do not sync their files, so the
// data survives Kill but not a crash of the host.
func Start(t testing.TB, n int, flags ...string) *Cluster {
	t.Helper()
	ports, release, err := devcluster.ReservePorts(2 * n)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	var addresses []devcluster.Address
	for i := range n {
		addresses = append(addresses, devcluster.Address{Name: fmt.Sprintf("m%d", i), Client: ports[2*i], Peer: ports[2*i+1]})
	}
	c := &Cluster{t: t, members: devcluster.New(t.TempDir(), addresses, append([]string{"--unsafe-no-fsync"}, flags...), logger(t))}
	t.Cleanup(func() {
		if err := c.members.Kill(); err != nil {
			t.Error(err)
		}
	})
	if err := c.members.Start(); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		c.awaitReady(i)
	}
	if c.client, err = clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.client.Close() })
	return c
}

// logger returns a function that makes loggers for the members. Output of benchmarks
// is always shown, so these have none.
func logger(t testing.TB) func(member string) *slog.Logger {
	out := t.Output()
	if _, ok := t.(*testing.B); ok {
		out = io.Discard
	}
	log := logging.NewTerminal(out, slog.LevelInfo)
	return func(member string) *slog.Logger { return log.With("member", member) }
}

func (c *Cluster) awaitReady(i int) {
	c.t.Helper()
	s := c.Server(i)
	select {
	case <-s.Ready():
	case <-s.Done():
		c.t.Fatalf("member %d ended: %v", i, s.Wait())
	case <-time.After(stepTimeout):
		c.t.Fatalf("member %d does not serve clients after %v", i, stepTimeout)
	}
}

// Client returns a client that uses all members. It is closed when the test ends.
func (c *Cluster) Client() *clientv3.Client { return c.client }

// Endpoints returns the URLs of all members for clients. They stay the same when
// members are started again.
func (c *Cluster) Endpoints() []string {
	var all []string
	for _, m := range c.members.Members {
		all = append(all, m.URL)
	}
	return all
}

// Server returns the server of member i. Its client reaches that member only.
func (c *Cluster) Server(i int) *kvorum.Server {
	c.t.Helper()
	s := c.members.Members[i].Server()
	if s == nil {
		c.t.Fatalf("member %d is not running", i)
	}
	return s
}

// Leader waits until a majority of the members follows one of them, and returns its
// number.
func (c *Cluster) Leader() int {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		leader := c.members.Leader(c.members.Status(attempt))
		cancel()
		if leader >= 0 {
			return leader
		}
		time.Sleep(10 * time.Millisecond) // members do not report a change of the leader
	}
	c.t.Fatalf("no leader after %v", stepTimeout)
	return -1
}

// Kill ends member i as abruptly as is possible within a process: it does not
// transfer leadership and does not wait for calls in progress.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	if err := c.members.Members[i].Kill(); err != nil {
		c.t.Error(err)
	}
}

// Stop shuts member i down as an operator would: another member takes over leadership,
// and calls in progress may finish.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	if err := c.members.Members[i].Stop(); err != nil {
		c.t.Error(err)
	}
}

// Restart kills member i if it is running, and starts it on its existing data. It returns when the member serves
// clients, which requires a quorum.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.Kill(i)
	if err := c.members.Members[i].Start(); err != nil {
		c.t.Fatal(err)
	}
	c.awaitReady(i)
}

// Partition disconnects some members from all others, until Partition or Heal is
// called again. They stay connected to each other, and clients to all members.
func (c *Cluster) Partition(members ...int) {
	var some []*devcluster.Member
	for _, i := range members {
		some = append(some, c.members.Members[i])
	}
	c.members.Partition(some...)
}

// Heal connects all members again.
func (c *Cluster) Heal() { c.members.Heal() }
