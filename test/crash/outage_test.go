//go:build process

package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/network"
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

// TestQuorumLoss_IsTemporary stops the majority. Requests that need it time out
// with etcd's error, others succeed, and everything works again when the
// majority is back.
func TestQuorumLoss_IsTemporary(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, clusterFlags)
	c.put(1, 10)
	last := c.members[0]
	revive := c.killed(c.others(last)...)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	c.await("the last member to lose its leader", func() bool { return c.status(last).Leader == 0 })

	// Without the retries of clientv3, which hide the server's errors.
	conn := last.plainConn(t)
	kv := pb.NewKVClient(conn)
	key := []byte("key0")
	asks := map[string]func() error{
		"get": func() error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: key}); return err },
		"put": func() error { _, err := kv.Put(ctx, &pb.PutRequest{Key: key}); return err },
		"delete": func() error {
			_, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
			return err
		},
		"member list": func() error {
			_, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			return err
		},
	}
	var asked sync.WaitGroup
	for name, ask := range asks {
		asked.Go(func() {
			err := ask()
			if status.Code(err) != codes.Unavailable || status.Convert(err).Message() != fault.Timeout.Text {
				t.Errorf("%s without a quorum: %v", name, err)
			}
		})
	}
	answered := make(chan struct{})
	go func() {
		asked.Wait()
		close(answered)
	}()
	for waiting := true; waiting; {
		r, err := last.client.Get(ctx, "key0", clientv3.WithSerializable())
		if err != nil || len(r.Kvs) != 1 {
			t.Fatalf("a serializable read: %v, %v", r, err)
		}
		list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
		if err != nil || len(list.Members) != 3 {
			t.Fatalf("members as known here: %v, %v", list, err)
		}
		select {
		case <-answered:
			waiting = false
		case <-time.After(50 * time.Millisecond):
		}
	}

	revive()
	for name, ask := range asks {
		c.await(name+" to succeed again", func() bool { return ask() == nil })
	}
	c.ready()
	c.wantEqual()
}

// TestRollingRestart_ServesClients restarts one member after the other. A
// client that retries is served within a short time.
func TestRollingRestart_ServesClients(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, clusterFlags)
	ctx, stop := context.WithCancel(t.Context())
	type result struct {
		requests, repeated int
		longest            time.Duration
		err                error
	}
	done := make(chan result, 1)
	var answered atomic.Int64
	go func() {
		var r result
		for ctx.Err() == nil && r.err == nil {
			key := fmt.Sprintf("key%06d", r.requests)
			began := time.Now()
			for again := true; again; {
				one, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
				_, err := c.c.Put(one, key, key)
				cancel()
				if again = err != nil; again {
					r.repeated++
				}
				if took := time.Since(began); again && took > timeout {
					r.err = fmt.Errorf("%s: %w", key, err)
					break
				}
			}
			r.requests++
			answered.Add(1)
			r.longest = max(r.longest, time.Since(began))
		}
		done <- r
	}()
	for _, m := range c.members {
		before := answered.Load()
		c.await("work", func() bool { return answered.Load() > before+50 })
		c.stop(m)
		c.start(m, "new")
		m.ready(t, m.client)
	}
	stop()
	r := <-done
	if r.err != nil {
		t.Error(r.err)
	}
	t.Logf("%d requests, %d repeated, the longest took %v", r.requests, r.repeated, r.longest)
	c.wantEqual()
	var there *clientv3.GetResponse
	err := insist(t, func() (err error) {
		there, err = c.c.Get(t.Context(), "key", clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err
	})
	if err != nil || there.Count != int64(r.requests) {
		t.Errorf("%v keys of %d are there, %v", there, r.requests, err)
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
	if text := away.output.String(); strings.Count(text, "received snapshot") != 1 {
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
	if text := leader.output.String(); strings.Count(text, "continuing to send a snapshot") != cut || strings.Contains(text, "failed to send snapshot") {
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
		if !m.running() {
			t.Errorf("%s has ended:\n%s", m.name, m.output)
		}
	}
}
