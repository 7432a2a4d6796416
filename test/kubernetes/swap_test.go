//go:build process

package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestKubeAPIServer_Swap swaps the members of a real etcd cluster below a kube-apiserver. Requests may fail during the
// takeover, but a watch must continue and receive every acknowledged change.
func TestKubeAPIServer_Swap(t *testing.T) {
	testenv.Campaign(t)
	etcd, err := exec.LookPath("etcd")
	if err != nil {
		t.Skip("etcd is not installed: apt-get install etcd-server")
	}
	members := process.StartCluster(t, 3, process.Options{Binary: etcd})
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientAddr)
	}
	api := startAPIServer(t, endpoints)
	l := &load{api: api, counts: map[string]*counts{}, changes: map[string]bool{}}
	l.begin("swap")
	var list configMap
	if !l.request(http.MethodGet, configMaps, nil, &list) {
		t.Fatal(l.failures)
	}

	var w watcher
	var watching, writers sync.WaitGroup
	defer watching.Wait()
	watchCtx, stopWatching := context.WithCancel(t.Context())
	defer stopWatching()
	watching.Go(func() { w.run(watchCtx, api, list.Metadata.ResourceVersion) })
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for i := range 2 {
		writers.Go(func() { l.run(ctx, i) })
	}
	changes := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.changes)
	}
	awaitChanges := func() {
		before := changes()
		wait.For(t, "more changes", func() bool { return changes() >= before+40 })
	}
	for _, m := range members {
		awaitChanges()
		m.Stop()
		m.SetBinary(process.Binary(t))
		m.Run(t)
	}
	awaitChanges()
	stop()
	writers.Wait()

	wait.For(t, "all events", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.err != nil {
			t.Fatal(w.err)
		}
		for version := range l.changes {
			if n, _ := strconv.ParseInt(version, 10, 64); !slices.Contains(w.versions, n) {
				return false
			}
		}
		return slices.IsSorted(w.versions)
	})
	for _, failure := range l.failures {
		if strings.Contains(failure, "after it was changed") {
			t.Error(failure)
		}
	}
	c := l.counts["swap"]
	t.Logf("%d of %d requests failed, the slowest took %v; %d changes", len(l.failures), c.requests, c.slowest, changes())
}

// TestKubeAPIServer_Overrides keeps events and leases in clusters of their own, and restores that of the leases.
func TestKubeAPIServer_Overrides(t *testing.T) {
	testenv.Campaign(t)
	flags := process.Options{Flags: []string{"--watch-progress-notify-interval=1s"}}
	main, events, leases := process.Start(t, flags), process.Start(t, flags), process.Start(t, flags)
	api := launchAPIServer(t, []string{main.ClientAddr},
		"--etcd-servers-overrides=/events#"+events.ClientURL()+",coordination.k8s.io/leases#"+leases.ClientURL())
	wait.For(t, "kube-apiserver to be ready", api.ready)
	kvorum := func(s *process.Server, args ...string) string {
		t.Helper()
		out, err := exec.Command(process.Binary(t), append(args, "--endpoints="+s.ClientAddr)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return string(out)
	}
	const leasesPath = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
	create := func(path, name string) {
		t.Helper()
		object := map[string]any{
			"metadata": map[string]any{"name": name}, "involvedObject": map[string]any{"namespace": "default"},
		}
		wait.For(t, "the creation of "+name, func() bool {
			status, _, _ := api.do(t.Context(), http.MethodPost, path, object)
			return status == http.StatusCreated || status == http.StatusConflict
		})
	}
	create(configMaps, "a-map")
	create("/api/v1/namespaces/default/events", "an-event")
	create(leasesPath, "saved-lease")
	for s, name := range map[*process.Server]string{main: "a-map", events: "an-event", leases: "saved-lease"} {
		if keys := kvorum(s, "get", "/registry/", "--prefix", "--keys-only"); !strings.Contains(keys, name) ||
			s == main && strings.Contains(keys, "saved-lease") {
			t.Fatalf("the cluster for %s has\n%s", name, keys)
		}
	}

	snapshot := filepath.Join(t.TempDir(), "leases.db")
	kvorum(leases, "snapshot", "save", snapshot)
	create(leasesPath, "lost-lease")
	leases.Stop()
	if err := os.RemoveAll(filepath.Join(leases.DataDir, "member")); err != nil {
		t.Fatal(err)
	}
	kvorum(leases, "snapshot", "restore", snapshot, "--data-dir="+leases.DataDir, "--name="+leases.Name,
		fmt.Sprintf("--initial-cluster=%s=%s", leases.Name, leases.PeerURL()),
		"--initial-advertise-peer-urls="+leases.PeerURL(), "--bump-revision=1000000", "--mark-compacted")
	leases.Run(t)
	create(leasesPath, "new-lease")
	wait.For(t, "the watch cache to have the restored leases", func() bool {
		_, reply, _ := api.do(t.Context(), http.MethodGet, leasesPath+"?resourceVersion=0", nil)
		has := func(name string) bool { return strings.Contains(string(reply), name) }
		return has("saved-lease") && has("new-lease") && !has("lost-lease")
	})
}
