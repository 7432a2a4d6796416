package compat

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/wait"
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
			"--name="+m.name, "--data-dir="+m.dir, "--initial-advertise-peer-urls="+m.peers, "--initial-cluster="+c.initialCluster())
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
	c.enableUsers()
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

func TestSwap_RestoredWithBump(t *testing.T) {
	testenv.Campaign(t)
	forEachEtcd(t, func(t *testing.T, etcd string) {
		c := newSwapCluster(t, etcd, 3)
		c.run(etcd, c.members...)
		for range 2 {
			_, err := c.connect("root", c.members[0]).Put(deadline(t), "/old", "")
			want(t, err)
			c.restoreBumped()
		}
		c.swapAll()
	})
}

// The cluster runs etcd 3.4, and then each server of -etcds, which must be in ascending order.
func TestSwap_Upgraded(t *testing.T) {
	testenv.Campaign(t)
	if *etcdsFlag == "" {
		t.Skip("-etcds names no later versions")
	}
	c := newSwapCluster(t, etcd34(t), 3)
	c.run(c.etcd, c.members...)
	for _, c.etcd = range filepath.SplitList(*etcdsFlag) {
		c.fill(1)
		for _, m := range c.members {
			c.run(c.etcd, m)
		}
		version := c.status(c.members[0]).Version[:len("3.5")]
		for _, m := range c.members {
			wait.For(t, "the cluster version "+version, func() bool {
				return strings.Contains(m.Log.String(), `"cluster-version":"`+version)
			})
		}
	}
	c.swapAll()
}

// Older releases of etcd omit a deletion at the compacted revision from a watch. Here it shares its revision with a put.
func TestFollow_DeletionAtTheCompactedRevision(t *testing.T) {
	forEachEtcd(t, func(t *testing.T, binary string) {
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
