//go:build process

package crash

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// preferring returns a cluster whose first member is to lead, and does. prepare may change that member.
func preferring(t *testing.T, flags []string, prepare func(*clusterMember)) (*cluster, *clusterMember) {
	t.Helper()
	c := &cluster{t: t, flags: flags}
	for range 3 {
		c.newMember()
	}
	first := c.members[0]
	first.flags = append(first.flags, "--leader-priority=1")
	prepare(first)
	for _, m := range c.members {
		c.start(m, "new")
	}
	c.ready()
	wait.For(t, "the preferred member to lead", func() bool { return first.leads(t.Context()) })
	return c, first
}

// TestHangingDisk_MovesLeadershipOnce freezes the file system of the leader. Another member takes over, and leadership
// does not return before the disk works. Meanwhile the member collects garbage and serves reads.
func TestHangingDisk_MovesLeadershipOnce(t *testing.T) {
	testenv.Campaign(t)
	disk := newDisk(t)
	c, first := preferring(t, []string{"--enable-pprof"}, func(m *clusterMember) { m.dir = filepath.Join(disk, "data") })
	term := c.status(first).RaftTerm

	run(t, "fsfreeze", "--freeze", disk)
	thaw := func() { _ = exec.Command("fsfreeze", "--unfreeze", disk).Run() } // or it is not frozen
	t.Cleanup(thaw)                                                           // before the process is killed, which would not end
	pause := time.Duration(0)
	for began := time.Now(); time.Since(began) < 10*time.Second; {
		before := time.Now()
		if _, err := c.members[1].client.Put(t.Context(), "key", "value"); err != nil {
			t.Fatal(err)
		}
		pause = max(pause, time.Since(before))
	}
	t.Logf("writes paused for %v", pause)
	if now := c.status(c.members[1]); now.RaftTerm != term+1 || now.Leader == first.id {
		t.Errorf("term %d, leader %x; the disk of %x hangs since term %d\n%s", now.RaftTerm, now.Leader, first.id, term, c.members[1].Log)
	}
	profile, err := (&http.Client{Timeout: timeout}).Get(first.site.url() + "/debug/pprof/heap?gc=1")
	if err != nil {
		t.Fatalf("a garbage collection waits for the disk: %v", err)
	}
	profile.Body.Close()
	if profile.StatusCode != http.StatusOK {
		t.Errorf("the heap profile has the status %s", profile.Status)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if _, err := first.client.Get(ctx, "key", clientv3.WithSerializable()); err != nil {
		t.Errorf("a serializable read waits for the disk: %v", err)
	}
	thaw()
	wait.For(t, "the preferred member to lead again", func() bool { return first.leads(t.Context()) })
}

// newDisk returns the directory of a file system of its own, which can be frozen.
func newDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	image, mounted := filepath.Join(dir, "image"), filepath.Join(dir, "mounted")
	if err := os.Mkdir(mounted, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, argv := range [][]string{
		{"truncate", "--size=256M", image}, {"mkfs.ext4", "-q", image}, {"mount", "-o", "loop", image, mounted},
	} {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			t.Skipf("no file system can be mounted here: %s: %v %s", argv[0], err, out)
		}
	}
	t.Cleanup(func() { run(t, "umount", mounted) })
	return mounted
}
