package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/host"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// runAs runs a member as a program with a name does.
func runAs(t *testing.T, called, dir string, flags ...string) *running {
	t.Helper()
	settings, _, err := config.Parse(append([]string{
		"--data-dir=" + dir, "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
		"--listen-peer-urls=http://127.0.0.1:0",
	}, flags...), nil, called)
	must(t, err)
	return start(t, settings)
}

func exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return err == nil
}

func TestEtcdLayout_FollowsTheSubdirectory(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	clusterIn := func(called, dir, token string, flags ...string) uint64 {
		r := runAs(t, called, dir, append(flags, "--initial-cluster-token="+token)...)
		defer r.close()
		return r.dir.Identity.Cluster
	}
	first := clusterIn("etcd", dir, "first")
	if !exists(dir, "member", "identity.json") || !exists(dir, "identity.json") {
		t.Fatal("a script does not find the identity")
	}

	// Other names and tools find it, also without the links.
	if clusterIn("kvorum", dir, "ignored", "--data-dir-links=false") != first {
		t.Error("kvorum server starts another cluster")
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("without links, the directory has %v", entries)
	}
	if cluster, _ := host.Owner(dir); cluster != first || restore.Examine([]string{dir})[0].Cluster != first {
		t.Error("doctor or recover does not find the data")
	}
	must(t, Defragment(t.Context(), dir))
	must(t, bootstrap.RequestRootPassword(dir, []byte("hash"), func(string) error { return nil }))
	if bootstrap.RequestedRootPassword(filepath.Join(dir, "member")) != "hash" {
		t.Error("the server does not find the new password")
	}

	// Scripts move and delete it.
	clusterIn("etcd", dir, "ignored")
	must(t, os.Rename(filepath.Join(dir, "member"), filepath.Join(other, "member")))
	if exists(dir, "identity.json") || clusterIn("etcd", dir, "second") == first {
		t.Error("the data remains")
	}
	if clusterIn("etcd", other, "ignored") != first {
		t.Error("the data has not moved")
	}
}

func TestEtcdLayout_UsesAVolume(t *testing.T) {
	dir, volume := t.TempDir(), t.TempDir()
	must(t, os.Symlink(volume, filepath.Join(dir, "member")))
	runAs(t, "etcd", dir)
	if !exists(volume, "table") || !exists(volume, "wal") {
		t.Error("the data is not on the volume")
	}
}

func TestEtcdLayout_LeavesExistingDirectories(t *testing.T) {
	dir := t.TempDir()
	runAs(t, "kvorum", dir).close()
	runAs(t, "etcd", dir)
	if exists(dir, "member") {
		t.Error("the layout has changed")
	}
}

// A request to rejoin may be older than the layout.
func TestEtcdLayout_Rejoins(t *testing.T) {
	testenv.Parallel(t)
	peers, dir := port.Free(t), t.TempDir()
	runAs(t, "etcd", t.TempDir(), "--name=m1", "--listen-peer-urls=http://"+peers)
	_, err := bootstrap.RequestRejoin(dir, []string{peers}, "")
	must(t, err)
	r := runAs(t, "etcd", dir, "--name=m2")
	r.close()
	if !r.dir.Identity.Joined || !exists(dir, "member", "identity.json") || exists(dir, "rejoin.json") {
		t.Fatalf("the member has not joined with etcd's layout: %+v", r.dir.Identity)
	}
	kept, err := bootstrap.RequestRejoin(dir, []string{peers}, "")
	if err != nil || filepath.Dir(kept) != r.dir.Path {
		t.Errorf("the old data would be in %s: %v", kept, err)
	}
}
