//go:build process

package compat

import (
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

var swapMegabytes = flag.Int("swap-megabytes", 100, "size of the data in TestSwap_StallsAndPause")

// Lines in the log of a member during a swap.
const (
	logForwarding = "forwarding clients to etcd"
	logConverting = "converting the data of etcd"
	logFenced     = "etcd can no longer start"
	logReplaced   = "replaced etcd"
	logReady      = "ready to serve client requests"
)

// startEtcd starts an etcd cluster with users.
func startEtcd(t *testing.T, etcd string, size int) *swapCluster {
	c := newSwapCluster(t, etcd, size, "--snapshot-count=100")
	c.run(etcd, c.members...)
	c.enableUsers()
	return c
}

// shuffled returns the members in a random order.
func (c *swapCluster) shuffled(r *mathrand.Rand) []*swapMember {
	order := slices.Clone(c.members)
	r.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	return order
}

// The members are swapped in turn, each when the previous one is healthy.
func TestSwap_RunningCluster(t *testing.T) {
	testenv.Campaign(t)
	forEachRelease(t, func(t *testing.T, etcd string) {
		for _, size := range testenv.Sample(t, 1, []int{1, 3, 5}) {
			t.Run(fmt.Sprint(size), func(t *testing.T) { testSwap(t, etcd, size) })
		}
	})
}

func TestSwap_ThreeMembers(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	testSwap(t, builds.Etcd(t, "server"), 3)
}

func testSwap(t *testing.T, etcd string, size int) {
	c, ctx := startEtcd(t, etcd, size), t.Context()
	order := c.shuffled(mathrand.New(mathrand.NewPCG(testenv.Seed(t), 0)))
	alice := c.connect("alice")
	lease, err := alice.Grant(ctx, 60)
	want(t, err)
	_, err = alice.Put(ctx, "/app/leased", "1", clientv3.WithLease(lease.ID))
	want(t, err)
	identity := c.identity(order[0])
	load := c.startLoad()
	if out, err := c.check(order[0]); err != nil {
		t.Errorf("import --check: %v\n%s", err, out)
	}

	var revision int64
	var hash uint32
	for i, m := range order {
		before := c.status(order[0])
		if i == size/2 {
			revision = load.acknowledged()
			hash = c.hash(m, revision)
		}
		c.run(c.kvorum, m)
		if i == size/2 {
			if after := c.status(m); after.RaftTerm <= before.RaftTerm || after.RaftIndex <= before.RaftIndex {
				t.Errorf("the status has gone back from %v to %v", before, after)
			}
			if size > 1 && strings.Contains(m.Log.String(), logConverting) {
				t.Errorf("%s has converted its data during the pause", m.name)
			}
		}
		if i < size/2 {
			m.AwaitOutput(t, logForwarding)
		}
		if _, err := c.connect("alice", m).Get(ctx, "/secret"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("alice reads another key at %s: %v", m.name, err)
		}
		load.awaitWrites()
		if i == size/2 && size > 1 { // the last revision that an etcd member has
			last := c.copyOfStoppedEtcd(order[size-1])
			r, err := c.connect("root", last).Status(ctx, last.clients)
			want(t, err)
			if got, want := c.hash(m, r.Header.Revision), c.hash(last, r.Header.Revision); got != want {
				t.Errorf("the hash at the takeover is %x, and %x in etcd", got, want)
			}
		}
	}
	load.check()

	for _, m := range c.members {
		if got := c.hash(m, revision); got != hash {
			t.Errorf("%s has the hash %x, and etcd had %x", m.name, got, hash)
		}
		if got := c.identity(m); got != identity {
			t.Errorf("%s lists\n%s\nand etcd listed\n%s", m.name, got, identity)
		}
	}
	if r, err := alice.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys()); err != nil || r.TTL <= 0 || len(r.Keys) != 1 {
		t.Errorf("the lease: %v, %v", r, err)
	}
	c.mustRefuseEtcd(order[0])
	c.run(c.kvorum, order[0])
}

// copyOfStoppedEtcd waits until the takeover has stopped an etcd member, and starts etcd alone on a copy of its data.
func (c *swapCluster) copyOfStoppedEtcd(m *swapMember) *swapMember {
	wait.For(c.t, "etcd to stop on "+m.name, func() bool { return !m.Running() })
	clone := c.addMember()
	c.members = c.members[:len(c.members)-1]
	want(c.t, os.CopyFS(clone.dir, os.DirFS(m.dir)))
	// Without a peer certificate that the others trust, it cannot reach them.
	cert, key := authority.New(c.t, "other").Issue("other").Files(c.t)
	c.start(clone, c.etcd, "--force-new-cluster", "--peer-cert-file="+cert, "--peer-key-file="+key)
	c.awaitHealthy(clone)
	return clone
}

// Clients of all members keep their leases and watches, even if the last member is never swapped.
func TestSwap_ClientsLeaveTheLastEtcd(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		const clients, ttl = 30, 10
		c, ctx := startEtcd(t, etcd, 3), t.Context()
		c.run(c.kvorum, c.members[0])
		var watches []clientv3.WatchChan
		for i := range clients {
			client := c.connect("alice")
			lease, err := client.Grant(ctx, ttl)
			want(t, err)
			put, err := client.Put(ctx, fmt.Sprint("/app/leased/", i), "", clientv3.WithLease(lease.ID))
			want(t, err)
			_, err = client.KeepAlive(ctx, lease.ID)
			want(t, err)
			watches = append(watches, client.Watch(clientv3.WithRequireLeader(ctx), "/app/timer",
				clientv3.WithRev(put.Header.Revision), clientv3.WithFilterPut()))
		}
		c.members[1].Kill() // while etcd shuts down, it ends some watches with errors that clients do not retry
		c.run(c.kvorum, c.members[1])

		alice := c.connect("alice", c.members[1])
		timer, err := alice.Grant(ctx, ttl+3)
		want(t, err)
		_, err = alice.Put(ctx, "/app/timer", "", clientv3.WithLease(timer.ID))
		want(t, err)
		for i, events := range watches {
			if r := <-events; len(r.Events) != 1 {
				t.Errorf("watch %d has ended: %v", i, r.Err())
			}
		}
		r, err := alice.Get(ctx, "/app/leased/", clientv3.WithPrefix())
		want(t, err)
		if r.Count != clients {
			t.Errorf("%d of %d leases have survived", r.Count, clients)
		}
	})
}

// A member is killed at each step of the takeover, and then etcd is started in its place. Either that works and undoes
// the swap, or it fails.
func TestSwap_KilledAndReverted(t *testing.T) {
	testenv.Campaign(t)
	steps := []string{"found the data of etcd", "taking over from etcd", "applied the last entries", logFenced, logReplaced, logReady}
	forEachEtcd(t, func(t *testing.T, etcd string) {
		for _, step := range steps {
			for _, victim := range []int{0, 1} {
				t.Run(fmt.Sprint(step, "/", victim+1), func(t *testing.T) { testSwapKilled(t, etcd, step, victim) })
			}
		}
	})
}

// testSwapKilled kills the first or the second swapped member when either has logged a step.
func testSwapKilled(t *testing.T, etcd, step string, victim int) {
	c := startEtcd(t, etcd, 3)
	order := c.shuffled(mathrand.New(mathrand.NewPCG(testenv.Seed(t), 0)))
	c.fill(5) // so that the conversion takes a while
	load := c.startLoad()
	c.run(c.kvorum, order[0])
	load.awaitWrites()
	before := len(order[0].Log.String())
	c.start(order[1], c.kvorum)
	// A step may last less than the interval of wait.For.
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Microsecond) {
		if strings.Contains(order[1].Log.String()+order[0].Log.String()[before:], step) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("no member logs %q", step)
		}
	}
	m := order[victim]
	m.Kill()

	c.start(m, etcd)
	wait.For(t, "etcd to serve or fail", func() bool { return !m.Running() || strings.Contains(m.Log.String(), logReady) })
	t.Logf("etcd runs again: %t", m.Running())
	if m.Running() {
		load.awaitWrites()
	}
	c.run(c.kvorum, m)
	load.awaitWrites()
	c.run(c.kvorum, order[2])
	c.awaitHealthy(c.members...)
	load.check()
	c.mustAgree(load.acknowledged())
}

func (c *swapCluster) mustAgree(revision int64) {
	c.t.Helper()
	first := c.hash(c.members[0], revision)
	for _, m := range c.members[1:] {
		if hash := c.hash(m, revision); hash != first {
			c.t.Errorf("%s has the hash %x, and the first member %x", m.name, hash, first)
		}
	}
}

// fill stores values of 4 kB that cannot be compressed.
func (c *swapCluster) fill(megabytes int) {
	root := c.connect("root")
	var g errgroup.Group
	g.SetLimit(4)
	for batch := range megabytes * 2 {
		g.Go(func() error {
			var puts []clientv3.Op
			for i := range 125 {
				value := make([]byte, 4000)
				rand.Read(value)
				puts = append(puts, clientv3.OpPut(fmt.Sprint("/fill/", batch, "/", i), string(value)))
			}
			var err error
			for range 5 { // an overloaded etcd may time out
				if _, err = root.Txn(c.t.Context()).Then(puts...).Commit(); err == nil {
					break
				}
			}
			return err
		})
	}
	want(c.t, g.Wait())
}

// The first member is put back and swapped again, and the members change while it forwards.
func TestSwap_ChangedMembers(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		c, ctx := startEtcd(t, etcd, 3), t.Context()
		load := c.startLoad()
		first, root := c.members[0], c.connect("root")
		c.run(c.kvorum, first)
		load.awaitWrites()
		c.run(etcd, first)
		load.awaitWrites()
		c.run(c.kvorum, first)

		// etcd adds a member only while all others are connected, unless this check is off.
		c.flags = append(c.flags, "--strict-reconfig-check=false")
		c.run(etcd, c.members[1])
		c.run(etcd, c.members[2])
		learner := c.addMember()
		learner.flags = []string{c.initialCluster(), "--initial-cluster-state=existing"}
		_, err := root.MemberAddAsLearner(ctx, []string{learner.peers})
		want(t, err)
		c.start(learner, etcd)
		learner.AwaitOutput(t, logReady)
		load.awaitWrites()
		identity := c.identity(c.members[1])

		c.run(c.kvorum, c.members[1])
		c.start(learner, c.kvorum)
		learner.AwaitOutput(t, logReady)
		c.run(c.kvorum, c.members[2])
		load.check()
		if got := c.identity(first); got != identity {
			t.Errorf("kvorum lists\n%s\nand etcd listed\n%s", got, identity)
		}
	})
}

// TestSwap_StallsAndPause logs the stalls of "import --check", and the longest pause in writes during the swap.
// -swap-megabytes sets the size.
func TestSwap_StallsAndPause(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		c := newSwapCluster(t, etcd, 3)
		c.run(etcd, c.members...)
		c.fill(*swapMegabytes)
		c.checkStalls()
		c.enableUsers()
		c.run(c.kvorum, c.members[0])
		load := c.startLoad()
		c.run(c.kvorum, c.members[1])
		load.awaitWrites()
		c.run(c.kvorum, c.members[2])
		load.check()
		for line := range strings.Lines(c.members[0].Log.String() + c.members[1].Log.String()) {
			if strings.Contains(line, " etcd") || strings.Contains(line, "snapshot") || strings.Contains(line, logReady) {
				t.Log(strings.TrimSpace(line))
			}
		}
	})
}

// restoreWithEtcd restores a snapshot into the data directories of all members with etcd's own tool.
func (c *swapCluster) restoreWithEtcd(snapshot string) {
	tool := filepath.Join(filepath.Dir(c.etcd), "etcdutl")
	inPlace := true
	if _, err := os.Stat(tool); err != nil { // etcd 3.4 has no etcdutl, and rejects even an empty directory
		tool, inPlace = filepath.Join(filepath.Dir(c.etcd), "etcdctl"), false
	}
	if _, err := os.Stat(tool); err != nil {
		tool, inPlace = buildEtcd(c.t, "etcdutl"), true
	}
	for _, m := range c.members {
		if !inPlace {
			want(c.t, os.Remove(m.dir)) // fails unless it is empty, as later versions do
		}
		out, err := exec.Command(tool, "snapshot", "restore", snapshot, "--data-dir="+m.dir, "--name="+m.name,
			c.initialCluster(), "--initial-cluster-token=restored",
			"--initial-advertise-peer-urls="+m.peers).CombinedOutput()
		if err != nil {
			c.t.Fatalf("%s: %v\n%s", tool, err, out)
		}
	}
}

// saveSnapshot writes a key, saves a snapshot, and overwrites the key.
func (c *swapCluster) saveSnapshot() (file string) {
	ctx, root := c.t.Context(), c.connect("root", c.members[0])
	_, err := root.Put(ctx, "key", "saved")
	want(c.t, err)
	stream, err := root.Snapshot(ctx)
	want(c.t, err)
	content, err := io.ReadAll(stream)
	want(c.t, errors.Join(err, stream.Close()))
	file = filepath.Join(c.t.TempDir(), "snapshot.db")
	want(c.t, os.WriteFile(file, content, 0o600))
	_, err = root.Put(ctx, "key", "later")
	want(c.t, err)
	return file
}

func (c *swapCluster) mustBeRestored() {
	c.t.Helper()
	for _, m := range c.members {
		r, err := c.connect("root", m).Get(c.t.Context(), "key")
		if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "saved" {
			c.t.Fatalf("%s has %v, %v", m.name, r, err)
		}
		if got := c.identity(m); strings.Count(got, "\n")+1 != len(c.members) {
			c.t.Fatalf("%s lists\n%s", m.name, got)
		}
	}
}

// Kamaji's chart stops all members, deletes member/ on each, restores into the data directory with etcd's tool, and
// starts them all.
func TestSwap_RestoreOfKamaji(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		c := newSwapCluster(t, etcd, 3, "--data-dir-links=false")
		c.run(c.kvorum, c.members...)
		c.enableUsers()
		for range 2 { // a created directory, and a converted one
			snapshot := c.saveSnapshot()
			for _, m := range c.members {
				m.Stop()
				want(t, os.RemoveAll(filepath.Join(m.dir, "member")))
			}
			c.restoreWithEtcd(snapshot)
			c.run(c.kvorum, c.members...)
			c.mustBeRestored()
		}
	})
}

// Talos resets a node: if member/ exists, it removes the member from the cluster, and it deletes the data directory.
// It recovers a cluster by restoring one member with etcd's library; the others join as learners.
func TestSwap_ResetAndRestoreOfTalos(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		c, ctx := newSwapCluster(t, etcd, 3, "--feature-gates=InitialCorruptCheck=true"), t.Context()
		c.run(c.kvorum, c.members...)
		snapshot := c.saveSnapshot()
		wipe := func(m *swapMember) {
			m.Stop()
			want(t, errors.Join(os.RemoveAll(m.dir), os.Mkdir(m.dir, 0o700)))
		}

		leaving, root := c.members[2], c.connect("root", c.members[0])
		if _, err := os.Stat(filepath.Join(leaving.dir, "member")); err != nil {
			t.Fatalf("the member would not leave the cluster: %v", err)
		}
		status, err := root.Status(ctx, leaving.clients)
		want(t, err)
		wait.For(t, "the removal", func() bool {
			_, err := root.MemberRemove(ctx, status.Header.MemberId)
			return err == nil
		})
		for _, m := range c.members {
			wipe(m)
		}

		c.members = c.members[:1]
		c.members[0].flags = []string{c.initialCluster()}
		c.restoreWithEtcd(snapshot)
		c.run(c.kvorum, c.members[0])
		joining, root := c.addMember(), c.connect("root", c.members[0])
		joining.flags = []string{c.initialCluster(), "--initial-cluster-state=existing"}
		added, err := root.MemberAddAsLearner(ctx, []string{joining.peers})
		want(t, err)
		c.start(joining, c.kvorum)
		wait.For(t, "the promotion", func() bool {
			_, err := root.MemberPromote(ctx, added.Member.ID)
			return err == nil
		})
		c.awaitHealthy(joining)
		c.mustBeRestored()
	})
}

// etcd starts on the files that a conversion has kept, and a survivor of a cluster continues alone.
func TestSwap_RollbackAndForce(t *testing.T) {
	testenv.Campaign(t)
	forEachRelease(t, func(t *testing.T, etcd string) {
		c := startEtcd(t, etcd, 3)
		m, root := c.members[0], c.connect("root", c.members[0])
		_, err := root.Put(t.Context(), "key", "saved")
		want(t, err)
		c.start(m, c.kvorum, "--force-new-cluster")
		if m.ExitCode(t) != 1 || !strings.Contains(m.Log.String(), "form a quorum without this member") {
			t.Fatal("--force-new-cluster is accepted while the others run")
		}
		c.members[1].Kill()
		c.members[2].Kill()
		c.members = c.members[:1]
		c.start(m, c.kvorum, "--force-new-cluster")
		c.awaitHealthy(m)
		c.mustBeRestored()

		kept, err := filepath.Glob(filepath.Join(m.dir, "member", "replaced-*"))
		if err != nil || len(kept) != 1 {
			t.Fatalf("kept %v, %v", kept, err)
		}
		c.start(m, etcd, "--force-new-cluster", "--data-dir="+kept[0])
		c.awaitHealthy(m)
		c.mustBeRestored()
	})
}
