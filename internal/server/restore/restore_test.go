package restore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(t testing.TB, c kvorum.Config) *kvorum.Server {
	t.Helper()
	s, err := kvorum.Start(t.Context(), c)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

// save writes a snapshot of a server to a file.
func save(t *testing.T, c *clientv3.Client) string {
	t.Helper()
	r, err := c.Snapshot(t.Context())
	must(t, err)
	b, err := io.ReadAll(r)
	must(t, err)
	name := filepath.Join(t.TempDir(), "backup.db")
	must(t, os.WriteFile(name, b, 0o600))
	return name
}

// options are those for a cluster of one, as the command line has them by default.
func options(t testing.TB, snapshot string) restore.Options {
	t.Helper()
	return of(t, snapshot, "default", "default=http://localhost:2380", "http://localhost:2380")
}

func of(t testing.TB, snapshot, name, cluster, peerURL string) restore.Options {
	t.Helper()
	members, err := config.ParseInitialCluster(cluster)
	must(t, err)
	urls, err := config.ParseURLs([]string{peerURL})
	must(t, err)
	return restore.Options{
		Snapshot: snapshot, DataDir: filepath.Join(t.TempDir(), "data"), Name: name,
		InitialCluster: members, Token: "restored", PeerURLs: urls, Progress: func(string, int64, int64) {},
	}
}

func hash(t *testing.T, c *clientv3.Client) *pb.HashKVResponse {
	t.Helper()
	h, err := pb.NewMaintenanceClient(c.ActiveConnection()).HashKV(t.Context(), &pb.HashKVRequest{})
	must(t, err)
	h.Header = nil
	return h
}

func put(t *testing.T, c *clientv3.Client, key string) int64 {
	t.Helper()
	r, err := c.Put(t.Context(), key, "v")
	must(t, err)
	return r.Header.Revision
}

// filledServer returns a server with some history, of which a part is compacted.
func filledServer(t *testing.T) *kvorum.Server {
	s := start(t, kvorum.Config{Temporary: true, Flags: []string{"--bcrypt-cost=4"}})
	for i := range 20 {
		put(t, s.Client(), fmt.Sprint("k", i%7))
	}
	_, err := s.Client().Delete(t.Context(), "k1")
	must(t, err)
	_, err = s.Client().Compact(t.Context(), 9)
	must(t, err)
	return s
}

func TestRun_KeepsKeysLeasesAndUsers(t *testing.T) {
	ctx := t.Context()
	from := filledServer(t).Client()
	lease, err := from.Grant(ctx, 1000)
	must(t, err)
	_, err = from.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID))
	must(t, err)
	want := hash(t, from)
	for _, name := range []string{"root", "operator"} {
		_, err = from.UserAdd(ctx, name, "password")
		must(t, err)
	}
	_, err = from.UserGrantRole(ctx, "root", "root")
	must(t, err)
	_, err = from.UserGrantRole(ctx, "operator", "system:backup")
	must(t, err)
	_, err = from.AuthEnable(ctx)
	must(t, err)

	as := func(s *kvorum.Server, user string) *clientv3.Client {
		t.Helper()
		c, err := clientv3.New(clientv3.Config{Endpoints: s.ClientURLs(), Username: user, Password: "password", Logger: zap.NewNop()})
		must(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	operator, err := clientv3.New(clientv3.Config{Endpoints: from.Endpoints(), Username: "operator", Password: "password", Logger: zap.NewNop()})
	must(t, err)
	defer operator.Close()
	o := options(t, save(t, operator))
	must(t, restore.Run(ctx, o))

	restored := start(t, kvorum.Config{DataDir: o.DataDir})
	root := as(restored, "root")
	if got := hash(t, root); got.String() != want.String() {
		t.Errorf("hash %v, want %v", got, want)
	}
	ttl, err := root.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	if err != nil || ttl.GrantedTTL != 1000 || len(ttl.Keys) != 1 {
		t.Errorf("the lease: %v, %v", ttl, err)
	}
	if _, err := as(restored, "operator").Get(ctx, "k2"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("the operator reads a key: %v", err)
	}

	// Others can join, because the member has the address on which it listens.
	members, err := root.MemberList(ctx)
	must(t, err)
	if m := members.Members[0]; len(members.Members) != 1 || m.PeerURLs[0] != restored.PeerURLs()[0] {
		t.Errorf("members %v, want the peer URL %s", members.Members, restored.PeerURLs())
	}

	// After its first start the directory is like any other.
	revision := put(t, root, "new")
	must(t, restored.Close())
	root = as(start(t, kvorum.Config{DataDir: o.DataDir}), "root")
	if r, err := root.Get(ctx, "new"); err != nil || len(r.Kvs) != 1 || r.Kvs[0].ModRevision != revision {
		t.Errorf("after a restart: %v, %v", r, err)
	}
}

func TestRun_RepeatedRestoresReuseNoRevision(t *testing.T) {
	from := filledServer(t).Client()
	file, last := save(t, from), put(t, from, "lost")
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, step := range []struct {
		name  string
		clock time.Time
	}{
		{"a clock that is far behind", time.Unix(0, 0)},
		{"the first restore", now},
		{"the same file", now.Add(time.Second)},
		{"a snapshot of the restored cluster", now.Add(2 * time.Second)},
		{"that snapshot again", now.Add(3 * time.Second)},
	} {
		if step.name == "a snapshot of the restored cluster" {
			file = save(t, from)
		}
		o := options(t, file)
		o.BumpRevision, o.Now = 1_000_000_000, step.clock
		must(t, restore.Run(t.Context(), o))
		from = start(t, kvorum.Config{DataDir: o.DataDir}).Client()
		first := put(t, from, "new")
		if first <= last {
			t.Errorf("%s: revision %d follows %d", step.name, first, last)
		}
		last = first
	}
}

// Clients that have seen later revisions have to notice that they must read again.
func TestRun_BumpRevision(t *testing.T) {
	from := filledServer(t).Client()
	o := options(t, save(t, from))
	o.BumpRevision = 1_000_000
	before := put(t, from, "lost")
	must(t, restore.Run(t.Context(), o))
	c := start(t, kvorum.Config{DataDir: o.DataDir}).Client()

	w := <-c.Watch(t.Context(), "lost", clientv3.WithRev(before+1))
	if !errors.Is(w.Err(), rpctypes.ErrCompacted) {
		t.Errorf("a watch of the old cluster goes on: %+v", w)
	}
	if r, err := c.Get(t.Context(), "k2"); err != nil || len(r.Kvs) != 1 || r.Kvs[0].ModRevision >= before {
		t.Errorf("keys must keep their revisions: %v, %v", r, err)
	}
	if got, want := put(t, c, "k"), before+1_000_000; got != want {
		t.Errorf("the next write has revision %d, want %d", got, want)
	}
}

func TestRun_MembersFormCluster(t *testing.T) {
	testenv.Parallel(t)
	from := filledServer(t).Client()
	want, file := hash(t, from), save(t, from)
	var urls, cluster []string
	for i := range 3 {
		urls = append(urls, "http://"+port.Free(t))
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i, urls[i]))
	}
	var members []*kvorum.Server
	for i, url := range urls {
		o := of(t, file, fmt.Sprint("m", i), strings.Join(cluster, ","), url)
		must(t, restore.Run(t.Context(), o))
		members = append(members, start(t, kvorum.Config{Name: o.Name, DataDir: o.DataDir, ListenPeerURLs: []string{url}}))
	}
	for i, m := range members {
		if _, err := m.Client().Get(t.Context(), "k"); err != nil { // waits for the leader
			t.Fatal(err)
		}
		if got := hash(t, m.Client()); got.String() != want.String() {
			t.Errorf("member %d: hash %v, want %v", i, got, want)
		}
	}

	// A snapshot of any member contains what was acknowledged before.
	for range 20 {
		revision := put(t, members[0].Client(), "new")
		for i, m := range members {
			b, err := os.ReadFile(save(t, m.Client()))
			must(t, err)
			f, err := etcdfile.Open(bytes.NewReader(b), int64(len(b)))
			must(t, err)
			if s, err := f.Status(); err != nil || s.Revision != revision {
				t.Errorf("member %d: the snapshot has revision %d, want %d: %v", i, s.Revision, revision, err)
			}
		}
	}
}

// A member of the old cluster that returns must not be taken for one of the restored cluster.
func TestRun_WithoutTokenEachFileMakesAnotherCluster(t *testing.T) {
	from := filledServer(t).Client()
	first := save(t, from)
	put(t, from, "k")
	second := save(t, from)
	whole, err := os.ReadFile(first)
	must(t, err)
	unhashed := filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(unhashed, whole[:len(whole)-etcdfile.HashBytes], 0o600))

	restored := func(file string, bump uint64) bootstrap.Identity {
		t.Helper()
		o := options(t, file)
		o.Token, o.BumpRevision, o.SkipHashCheck = "", bump, true
		must(t, restore.Run(t.Context(), o))
		id, err := bootstrap.ReadIdentity(o.DataDir)
		must(t, err)
		return id
	}
	id := restored(first, 0)
	for _, same := range []string{first, unhashed} {
		if again := restored(same, 0); again != id {
			t.Errorf("two members that restore the same file are in different clusters: %+v, %+v", id, again)
		}
	}
	clusters, members := map[uint64]string{}, map[uint64]string{}
	old := options(t, first).InitialCluster
	clusters[old.ClusterID(config.DefaultToken)], members[old[0].MemberID(config.DefaultToken)] = "the old cluster", "the old member"
	for what, id := range map[string]bootstrap.Identity{
		"the first file": id, "the second file": restored(second, 0), "another revision": restored(first, 1000),
	} {
		if clusters[id.Cluster] != "" || members[id.Member] != "" {
			t.Errorf("%s: the same IDs as %s%s", what, clusters[id.Cluster], members[id.Member])
		}
		clusters[id.Cluster], members[id.Member] = what, what
	}
}

func TestRun_RefusesDamagedFiles(t *testing.T) {
	whole, err := os.ReadFile(save(t, filledServer(t).Client()))
	must(t, err)
	content := len(whole) - etcdfile.HashBytes
	for name, c := range map[string]struct {
		change  func(b []byte) []byte
		skip    bool // the check of the hash
		message string
	}{
		"empty":                       {func([]byte) []byte { return nil }, false, "is not an etcd database"},
		"cut off":                     {func(b []byte) []byte { return b[:8192+etcdfile.HashBytes] }, false, "truncated after 8192 bytes"},
		"without hash":                {func(b []byte) []byte { return b[:content] }, false, "snapshot missing hash but --skip-hash-check=false"},
		"one bit":                     {func(b []byte) []byte { b[bytes.Index(b, []byte("k3"))] ^= 1; return b }, false, "expected sha256 ["},
		"page number":                 {func(b []byte) []byte { b[3*4096] ^= 1; return b }, false, "page 3 has the number 2"},
		"page number, hash unchecked": {func(b []byte) []byte { b[3*4096] ^= 1; return b[:content] }, true, "page 3 has the number 2"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "backup.db")
			must(t, os.WriteFile(file, c.change(bytes.Clone(whole)), 0o600))
			o := options(t, file)
			o.SkipHashCheck = c.skip
			err := restore.Run(t.Context(), o)
			if err == nil || !strings.Contains(err.Error(), c.message) || !strings.Contains(err.Error(), file) {
				t.Errorf("got %v", err)
			}
			if _, err := os.Stat(o.DataDir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the data directory is left: %v", err)
			}
		})
	}
}
