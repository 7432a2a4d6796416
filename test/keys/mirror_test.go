//go:build process && unix

package keys

import (
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestMirror_FollowsThroughFailures(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	server, n := c.Members[0], c.User()
	destination := cluster.Start(t, cluster.Options{}).User()
	snapshot := t.TempDir() + "/s.db"
	mirror := func(to string, flags ...string) *cluster.Command {
		args := []string{"make-mirror", destination.Addr(), "--prefix=c/", "--dest-prefix=" + to}
		return n.Start("", append(args, flags...)...)
	}
	holds := func(prefix, want string) {
		t.Helper()
		wait.For(t, prefix+" to hold "+want, func() bool {
			got := strings.ReplaceAll(destination.Run("get --prefix "+prefix), prefix, "")
			return strings.Join(strings.Fields(got), " ") == want
		})
	}
	fails := func(p *cluster.Command, reason string) {
		t.Helper()
		if code := p.ExitCode(); code != 1 || !strings.Contains(p.Output(), reason) {
			t.Errorf("%q: exit code %d and %q, want %q", p.Child.Args, code, p.Output(), reason)
		}
	}
	outage := func(during func(), clients ...*cluster.Command) {
		server.Kill()
		for _, p := range clients {
			p.Signal(syscall.SIGSTOP)
		}
		server.Start()
		during()
		for _, p := range clients {
			p.Signal(syscall.SIGCONT)
		}
	}
	n.Run("put c/a saved")
	n.Run("put c/b saved")
	n.Run("snapshot save " + snapshot)
	destination.Run("put plain/own 1")
	plain, following, changes := mirror("plain/"), mirror("following/", "--follow-restores"), mirror("rev/", "--rev=3")
	holds("plain/", "a saved b saved own 1")
	holds("following/", "a saved b saved")
	holds("rev/", "b saved")

	// After an outage, each change is copied.
	outage(func() { n.Run("put c/a 1"); n.Run("put c/a 2") }, plain, following, changes)
	holds("plain/", "a 2 b saved own 1")
	holds("following/", "a 2 b saved")
	holds("rev/", "a 2 b saved")
	if got := destination.Run("get plain/a -w fields"); !strings.Contains(got, `"Version" : 3`) {
		t.Errorf("a change was skipped or repeated: %s", got)
	}

	// After a compaction, the difference is copied.
	outage(func() {
		n.Run("del c/b")
		n.Run("put c/new 1")
		n.Run("compaction " + n.Revision())
	}, plain, following, changes)
	holds("plain/", "a 2 new 1 own 1")
	holds("following/", "a 2 new 1")
	fails(changes, "compacted")

	// A restore is followed only on request.
	watch := n.Start("watch", "c/new", "--rev="+n.Revision())
	watch.Prints("PUT")
	server.Restore(snapshot)
	fails(plain, "restored or replaced")
	fails(watch, "restored or replaced")
	holds("plain/", "a 2 new 1 own 1")
	holds("following/", "a saved b saved")

	// An empty cluster deletes nothing.
	server.BootstrapAgain()
	following.Prints("The source has no keys")
	n.Run("put c/a replaced")
	holds("following/", "a replaced b saved")
}
