//go:build process && unix

package services

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/wait"
)

func TestMirror_FollowsThroughFailures(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, n := startMember(t)
	_, destination := startMember(t)
	snapshot := t.TempDir() + "/s.db"
	mirror := func(to string, flags ...string) *program {
		args := []string{"make-mirror", destination.addr, "--prefix=c/", "--dest-prefix=" + to, "--command-timeout=1m"}
		return n.start(append(args, flags...)...)
	}
	holds := func(prefix, want string) {
		t.Helper()
		wait.For(t, prefix+" to hold "+want, func() bool {
			got := strings.ReplaceAll(destination.run("get --prefix "+prefix), prefix, "")
			return strings.Join(strings.Fields(got), " ") == want
		})
	}
	fails := func(p *program, reason string) {
		t.Helper()
		if code := p.exit(); code != 1 || !strings.Contains(p.text(), reason) {
			t.Errorf("%q: exit code %d and %q, want %q", p.Args, code, p.text(), reason)
		}
	}
	outage := func(during func(), clients ...*program) {
		server.Kill()
		for _, p := range clients {
			p.signal(syscall.SIGSTOP)
		}
		server.Run(t)
		during()
		for _, p := range clients {
			p.signal(syscall.SIGCONT)
		}
	}
	n.run("put c/a saved")
	n.run("put c/b saved")
	n.run("snapshot save " + snapshot)
	destination.run("put plain/own 1")
	plain, following, changes := mirror("plain/"), mirror("following/", "--follow-restores"), mirror("rev/", "--rev=3")
	holds("plain/", "a saved b saved own 1")
	holds("following/", "a saved b saved")
	holds("rev/", "b saved")

	// After an outage, each change is copied.
	outage(func() { n.run("put c/a 1"); n.run("put c/a 2") }, plain, following, changes)
	holds("plain/", "a 2 b saved own 1")
	holds("following/", "a 2 b saved")
	holds("rev/", "a 2 b saved")
	if got := destination.run("get plain/a -w fields"); !strings.Contains(got, `"Version" : 3`) {
		t.Errorf("a change was skipped or repeated: %s", got)
	}

	// After a compaction, the difference is copied.
	outage(func() {
		n.run("del c/b")
		n.run("put c/new 1")
		n.run("compaction " + n.revision())
	}, plain, following, changes)
	holds("plain/", "a 2 new 1 own 1")
	holds("following/", "a 2 new 1")
	fails(changes, "compacted")

	// A restore is followed only on request.
	watch := n.start("watch", "c/new", "--rev="+n.revision())
	watch.prints("PUT")
	server.Kill()
	must(t, os.RemoveAll(server.DataDir))
	n.run("snapshot restore " + snapshot + " --data-dir=" + server.DataDir + " --name=m1 --initial-cluster-token=" +
		server.Token + " --initial-cluster=m1=" + server.PeerURL() +
		" --initial-advertise-peer-urls=" + server.PeerURL())
	server.Run(t)
	fails(plain, "restored or replaced")
	fails(watch, "restored or replaced")
	holds("plain/", "a 2 new 1 own 1")
	holds("following/", "a saved b saved")

	// An empty cluster deletes nothing.
	server.Kill()
	must(t, os.RemoveAll(server.DataDir))
	server.Token = "another"
	process.RunAll(t, []*process.Server{server})
	following.prints("The source has no keys")
	n.run("put c/a replaced")
	holds("following/", "a replaced b saved")
}
