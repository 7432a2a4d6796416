//go:build process

package compat

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	builds "github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// restoreBumped replaces the data of all members with a snapshot, as etcd's manual recommends for Kubernetes.
func (c *swapCluster) restoreBumped() {
	first := c.members[0]
	for _, m := range c.members {
		m.Stop()
	}
	database := filepath.Join(first.dir, "member", "snap", "db")
	for _, m := range c.members {
		m.dir = filepath.Join(c.t.TempDir(), "data")
		run(c.t, etcdutlOf(c.t, c.etcd), "snapshot", "restore", database, "--skip-hash-check", "--bump-revision=1000000", "--mark-compacted",
			"--name="+m.name, "--data-dir="+m.dir, "--initial-advertise-peer-urls="+m.peers, c.initialCluster())
	}
	c.run(c.etcd, c.members...)
}

// etcdutlOf returns the etcdutl that belongs to a server.
func etcdutlOf(t *testing.T, etcd string) string {
	if path, err := exec.LookPath(filepath.Join(filepath.Dir(etcd), "etcdutl")); err == nil {
		return path
	}
	if !strings.Contains(run(t, etcd, "--version"), "Version: 3.7.") {
		t.Skipf("there is no etcdutl beside %s", etcd)
	}
	return buildEtcd(t, "etcdutl")
}

// swapAll checks and swaps the members in turn, while clients write.
func (c *swapCluster) swapAll() {
	load := c.startLoad()
	if out, err := c.check(c.members[0]); err != nil {
		c.t.Errorf("import --check: %v\n%s", err, out)
	}
	for _, m := range c.members {
		c.run(c.kvorum, m)
		load.awaitWrites()
	}
	load.check()
	if strings.Contains(c.members[1].Log.String(), logConverting) {
		c.t.Error("the rehearsal of the first member was not used")
	}
}

// A past is something that may have happened to a running cluster before kvorum meets it.
type past func(*swapCluster)

// pastSnapshotCount is the number of entries after which etcd takes a snapshot.
const pastSnapshotCount = 10

// restoredTwice restores the cluster with a bumped revision, writes to it, and repeats that.
func restoredTwice(c *swapCluster) {
	for range 2 {
		_, err := c.connect("root", c.members[0]).Put(deadline(c.t), "/old", "")
		want(c.t, err)
		c.restoreBumped()
	}
}

// upgradedThrough upgrades the members in turn to each of the servers.
func upgradedThrough(servers []string) past {
	return func(c *swapCluster) {
		for _, c.etcd = range servers {
			// etcd 3.6 panics if it replays the v2 request of a health check of 3.4, so a snapshot must follow those.
			root := c.connect("root")
			for range 2 * pastSnapshotCount {
				_, err := root.Put(deadline(c.t), "/upgraded", c.etcd)
				want(c.t, err)
			}
			for _, m := range c.members {
				c.run(c.etcd, m)
			}
			version := c.status(c.members[0]).Version[:len("3.5")]
			for _, m := range c.members {
				wait.For(c.t, "the cluster version "+version, func() bool {
					return strings.Contains(m.Log.String(), `"cluster-version":"`+version)
				})
			}
		}
	}
}

// testPast gives a new cluster a past. The import of its directories, a standby and the swapped members must then all have
// what etcd has.
func testPast(t *testing.T, etcd string, p past) {
	c := newSwapCluster(t, etcd, 3, fmt.Sprint("--snapshot-count=", pastSnapshotCount))
	c.run(etcd, c.members...)
	p(c)
	c.enableUsers()
	c.fill(1)
	before := c.storeOf(c.members[0])
	mustEqual := func(what string, other *swapCluster) {
		t.Helper()
		got := other.storeOf(other.members[0])
		got.Hash = before.Hash // etcd's hash also covers the marker of a bump, which only a swap needs
		if diff := cmp.Diff(before, got); diff != "" {
			t.Errorf("-etcd +%s:\n%s", what, diff)
		}
		other.members[0].Kill()
	}
	mustEqual("promoted", c.promoteStandby())
	_, err := c.connect("root").AlarmDisarm(deadline(t), &clientv3.AlarmMember{}) // the rollback of a cutover
	want(t, err)
	mustEqual("imported", c.importAll())
	c.run(c.etcd, c.members...)
	c.swapAll()
}

// successor returns another cluster with the same certificates, whose one member has not started.
func (c *swapCluster) successor() (*swapCluster, *swapMember) {
	next := &swapCluster{t: c.t, kvorum: c.kvorum, ca: c.ca, flags: c.flags}
	m := next.addMember()
	m.flags = []string{next.initialCluster()}
	return next, m
}

// promoteStandby lets a new cluster follow this one, and promotes it.
func (c *swapCluster) promoteStandby() *swapCluster {
	standby, m := c.successor()
	cert, key := c.ca.Issue("root").Files(c.t)
	m.flags = append(m.flags,
		"--follow="+c.members[0].clients, "--follow-cacert="+c.ca.File(), "--follow-cert="+cert, "--follow-key="+key)
	standby.run(c.kvorum, m)
	m.AwaitOutput(c.t, "following the other cluster")
	run(c.t, c.kvorum, "--endpoints="+m.clients, "--cacert="+c.ca.File(), "--cert="+cert, "--key="+key, "follow", "promote")
	return standby
}

// importAll stops the members, and starts a new cluster with the import of their directories.
func (c *swapCluster) importAll() *swapCluster {
	imported, m := c.successor()
	args := []string{"import", "--data-dir=" + m.dir}
	for _, m := range c.members {
		m.Kill()
		args = append(args, m.dir)
	}
	run(c.t, c.kvorum, args...)
	imported.run(c.kvorum, m)
	return imported
}

func TestPast_RestoredWithBump(t *testing.T) {
	testenv.Campaign(t)
	forEachRelease(t, func(t *testing.T, etcd string) {
		if strings.Contains(run(t, etcd, "--version"), "Version: 3.4.") {
			t.Skip("etcd 3.4 has no etcdutl")
		}
		testPast(t, etcd, restoredTwice)
	})
}

// The cluster begins with etcd 3.4, and is upgraded through all releases up to the one that names the subtest.
func TestPast_Upgraded(t *testing.T) {
	testenv.Campaign(t)
	oldest := etcd34(t)
	var servers []string
	for _, version := range builds.EarlierEtcds {
		servers = append(servers, builds.EarlierEtcd(t, version))
		t.Run(version, func(t *testing.T) { testPast(t, oldest, upgradedThrough(servers)) })
	}
	t.Run("3.7", func(t *testing.T) { testPast(t, oldest, upgradedThrough(append(servers, etcd37(t)))) })
}

// Older releases of etcd omit a deletion at the compacted revision from a watch. Here it shares its revision with a put.
func TestFollow_DeletionAtTheCompactedRevision(t *testing.T) {
	forEachRelease(t, func(t *testing.T, binary string) {
		etcd := process.Start(t, process.Options{Binary: binary})
		source := connectAs(t, etcd, "root")
		_, err := source.Put(deadline(t), "deleted", "")
		want(t, err)
		standby := process.Start(t, process.Options{Flags: []string{"--follow=" + etcd.ClientURL()}})
		awaitFollower(t, etcd, standby)
		standby.Kill()
		r, err := source.Txn(deadline(t)).Then(clientv3.OpPut("kept", ""), clientv3.OpDelete("deleted")).Commit()
		want(t, err)
		_, err = source.Compact(deadline(t), r.Header.Revision, clientv3.WithCompactPhysical())
		want(t, err)
		_, err = source.Put(deadline(t), "later", "")
		want(t, err)
		standby.Run(t)
		awaitFollower(t, etcd, standby)
		if r, err := connectAs(t, standby, "root").Get(deadline(t), "deleted"); err != nil || r.Count != 0 {
			t.Errorf("the deleted key: %v, %v", r, err)
		}
	})
}
