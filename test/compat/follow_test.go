//go:build process

package compat

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestFollow_Etcd follows a real etcd while it is changed at random and killed, and takes over.
func TestFollow_Etcd(t *testing.T) {
	forEachRelease(t, testFollow)
}

func testFollow(t *testing.T, binary string) {
	seed := testenv.Seed(t)
	etcd := process.Start(t, process.Options{Binary: binary, Flags: []string{"--bcrypt-cost=4"}})
	own := process.Start(t, process.Options{Flags: []string{"--follow=" + etcd.ClientURL(), "--follow-user=root:root"}})
	churn(t, etcd, seed)
	etcd.Run(t)
	awaitFollower(t, etcd, own)
	before, copied := contentsOf(t, etcd), contentsOf(t, own)
	if before.AuthRevision == 0 {
		copied.Users = before.Users // of etcd 3.4, read when the follower takes over
	}
	sameContents(t, "-etcd +follower", before, copied)

	// A client moves with its watch: it continues at the next revision.
	watched := connectAs(t, etcd, "root")
	_, err := watched.Put(deadline(t), "moved", "1")
	want(t, err)
	next := before.Revision + 1

	var promoted struct{ Revision int64 }
	out := run(t, process.Binary(t), "--endpoints="+own.ClientAddr, "--user=root:root", "follow", "promote", "-w=json")
	if err := json.Unmarshal([]byte(out), &promoted); err != nil || promoted.Revision < before.Revision {
		t.Errorf("follow promote prints %s: %v", out, err)
	}
	if _, err := watched.Put(deadline(t), "moved", "lost"); err == nil || !strings.Contains(err.Error(), "corrupt") {
		t.Errorf("a write to etcd after the promotion: %v", err)
	}
	sameContents(t, "-etcd +promoted", contentsOf(t, etcd), contentsOf(t, own))
	moved := connectAs(t, own, "root")
	_, err = moved.Put(deadline(t), "moved", "2")
	want(t, err)
	events := moved.Watch(deadline(t), "moved", clientv3.WithRev(next))
	for got := 0; got < 2; {
		r := <-events
		want(t, r.Err())
		for _, e := range r.Events {
			got++
			if text := fmt.Sprintf("%s %s at %d", e.Kv.Key, e.Kv.Value, e.Kv.ModRevision); text != fmt.Sprintf("moved %d at %d", got, next+int64(got)-1) {
				t.Errorf("event %d: %s; want revision %d", got, text, next+int64(got)-1)
			}
		}
	}
}

// awaitFollower waits until a server has everything that the followed one has, also what is
// read only every few seconds.
func awaitFollower(t *testing.T, source, follower *process.Server) {
	t.Helper()
	wait.For(t, "the follower", func() bool {
		var status struct {
			Following struct {
				Copying bool
				Lag     int64 `json:"lag_revisions"`
				Error   string
			}
		}
		out := run(t, process.Binary(t), "--endpoints="+follower.ClientAddr, "--user=root:root", "status", "-w=json")
		want(t, json.Unmarshal([]byte(out), &status))
		if f := status.Following; f.Copying || f.Lag > 0 || f.Error != "" {
			return false
		}
		a, b := contentsOf(t, source), contentsOf(t, follower)
		return a.Revision == b.Revision && a.Compacted == b.Compacted && (a.AuthRevision == 0 || a.AuthRevision == b.AuthRevision) && len(a.Leases) == len(b.Leases)
	})
}

// TestFollow_EtcdLosesMembers follows a cluster of etcd whose members are killed one after the
// other, while it is written and compacted.
func TestFollow_EtcdLosesMembers(t *testing.T) {
	members := process.StartCluster(t, 3, process.Options{Binary: etcd37(t)})
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL())
	}
	own := process.Start(t, process.Options{Flags: []string{"--follow=" + strings.Join(urls, ",")}})
	c, err := clientv3.New(clientv3.Config{Endpoints: urls})
	want(t, err)
	defer c.Close()
	put := func(i int) {
		wait.For(t, "a write", func() bool {
			r, err := c.Put(deadline(t), fmt.Sprint("k", i%50), fmt.Sprint(i))
			if err == nil && i%100 == 99 {
				_, err = c.Compact(deadline(t), r.Header.Revision-20)
			}
			return err == nil
		})
	}
	for n, m := range members {
		m.Kill()
		for i := range 300 {
			put(300*n + i)
		}
		m.Run(t)
	}
	awaitFollower(t, members[0], own)
	sameContents(t, "-etcd +follower", contentsOf(t, members[0]), contentsOf(t, own))
}
