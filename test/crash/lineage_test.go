//go:build process

package crash

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// lineage waits until a member knows its history ID.
func (c *cluster) lineage(m *clusterMember) (l lineage.Lineage) {
	c.t.Helper()
	c.await("the history ID of "+m.name, func() bool {
		l = lineage.OfStatus((*pb.StatusResponse)(c.status(m)))
		return !l.ID.IsZero()
	})
	return l
}

// awaitFormat waits until the history ID is confirmed, which needs the newest format.
func (c *cluster) awaitFormat() {
	c.t.Helper()
	c.await("the history ID to be confirmed", func() bool {
		return slices.ContainsFunc(c.members, func(m *clusterMember) bool {
			return strings.Contains(m.Log.String(), "committed the history ID")
		})
	})
}

// Servers with the same settings have the same cluster ID.
func TestHistory_TellsClustersWithTheSameIDApart(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	source, mirror, follower, dir := newSite(t), newSite(t), newSite(t), t.TempDir()
	const same = "--initial-advertise-peer-urls=http://localhost:2380"
	serve := func(s site, flags ...string) *process {
		p := s.start(t, flags...)
		wait.For(t, "the server", func() bool { return strings.Contains(p.Log.String(), "ready to serve") })
		return p
	}
	ctl := func(s site, args ...string) string {
		out, _ := exec.Command(kvorum, append([]string{"--endpoints=" + s.addr}, args...)...).CombinedOutput()
		return string(out)
	}
	first := serve(source, same)
	serve(mirror, same)
	ctl(source, "put", "/app/k", "old")
	following := serve(follower, "--follow="+source.url())
	mirroring := start(t, kvorum, "--endpoints="+source.addr, "make-mirror", mirror.addr)
	for _, s := range []site{mirror, follower} {
		wait.For(t, "the copy", func() bool { return strings.Contains(ctl(s, "get", "/app/k"), "old") })
	}
	export := filepath.Join(dir, "app.yaml")
	ctl(source, "export", "/app/", export)
	wait.For(t, "the follower to record the history", func() bool {
		return strings.Contains(following.Log.String(), "recorded the history")
	})

	// The new cluster reaches the same revision, so only its lineage differs.
	first.Kill()
	source.dir += "2"
	serve(source, same)
	ctl(source, "put", "/app/k", "new")
	if code := mirroring.ExitCode(t); code != 1 || !strings.Contains(mirroring.Log.String(), "restored or replaced") {
		t.Errorf("make-mirror has ended with %d: %s", code, mirroring.Log)
	}
	wait.For(t, "the follower to notice", func() bool {
		return strings.Contains(following.Log.String(), "with the history ID")
	})
	if out := ctl(source, "apply", "--dry-run", export, "/app/"); !strings.Contains(out,
		"the export is of another cluster") {
		t.Errorf("apply: %s", out)
	}
}
