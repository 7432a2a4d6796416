//go:build process

package crash

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/network"
)

// plainConn returns a connection that retries nothing, so that the member hands no call back.
func (m *clusterMember) plainConn(t *testing.T) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(m.client.Endpoints()[0], "http://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// put writes n keys with values of the given size.
func (c *cluster) put(n, bytes int) {
	c.t.Helper()
	value := strings.Repeat("v", bytes)
	for i := range n {
		err := insist(c.t, func() error { _, err := c.c.Put(c.t.Context(), fmt.Sprint("key", i), value); return err })
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

// writesBeyondLog are more entries than the log keeps, unless a member waits for them.
const writesBeyondLog = 50

// interruptSnapshots lets a member fall behind, and breaks the first connections over which it then receives a
// snapshot, while a client makes a number of writes.
func (c *cluster) interruptSnapshots(away *clusterMember, cut, writes int) {
	t := c.t
	t.Helper()
	leader, revive := c.leader(), c.killed(away)
	for i := range 300 { // The values can be compressed, but remain large enough for all cuts.
		value := make([]byte, 10_000)
		_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(value[:7000])
		if err := insist(t, func() error { _, err := c.c.Put(t.Context(), fmt.Sprint("key", i), string(value)); return err }); err != nil {
			t.Fatal(err)
		}
	}
	c.network.TruncateSnapshots(cut)
	revive()
	for i := range writes {
		if err := insist(t, func() error { _, err := leader.client.Put(t.Context(), fmt.Sprint("later", i), ""); return err }); err != nil {
			t.Fatal(err)
		}
	}
	away.ready(t, away.client)
	c.wantEqual()
	if left := c.network.Untruncated(); left > 0 {
		t.Errorf("%d snapshots were cut, should be %d", cut-left, cut)
	}
	if text := away.Log.String(); strings.Count(text, "received snapshot") != 1 {
		t.Errorf("it should have got one snapshot:\n%s", text)
	}
	if left, err := os.ReadDir(receivedDir(away)); err != nil || len(left) > 0 {
		t.Errorf("left of the snapshots: %v, %v", left, err)
	}
	c.await("the removal of all other tables", func() bool { return len(tablesOf(away)) == 1 })
}

func TestSnapshot_ContinuesAfterFailure(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t, flags: steadyFlags, network: network.New()}
	c.bootstrap(3)
	leader := c.leader()
	const cut = 3
	c.interruptSnapshots(c.others(leader)[0], cut, writesBeyondLog)
	if text := leader.Log.String(); strings.Count(text, "continuing to send a snapshot") != cut || strings.Contains(text, "failed to send snapshot") {
		t.Errorf("the leader should have continued one snapshot %d times:\n%s", cut, text)
	}
}

func receivedDir(m *clusterMember) string { return filepath.Join(m.dir, "received") }

// tablesOf returns the folders of a member's table and of its received snapshots, the oldest first.
func tablesOf(m *clusterMember) []string {
	names, _ := filepath.Glob(filepath.Join(m.dir, "table", "table-*")) // the pattern is valid
	return names
}

// TestPeerPort_SurvivesGarbage sends invalid input to the peer ports.
func TestPeerPort_SurvivesGarbage(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, steadyFlags)
	term := c.status(c.leader()).RaftTerm
	rng := rand.New(rand.NewPCG(1, 1))
	for _, begin := range []string{"", "\x8b", "\x8bkvpr\r\n\x00", "\x8bkvpr\r\n\x00\x00\x00\x00\x40", "GET /members HTTP/1.1\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x16\x03\x01"} {
		for i := range 15 {
			throw(t, c.members[i%3].peer, begin, rng)
		}
	}
	c.put(10, 10)
	if now := c.status(c.leader()).RaftTerm; now != term {
		t.Errorf("term %d before, %d after", term, now)
	}
	c.wantEqual()
	for _, m := range c.members {
		if !m.Running() {
			t.Errorf("%s has ended:\n%s", m.name, m.Log)
		}
	}
}
