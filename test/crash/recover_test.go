//go:build process

package crash

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// Two of three members are destroyed or far behind. All that was acknowledged is in the best
// directory that is left, and a new cluster continues with it.
func TestRecover_LosesNothing(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c := newCluster(t, 3, steadyFlags)
	var keys []string
	put := func(n int) {
		t.Helper()
		for range n {
			key := fmt.Sprintf("key/%04d", len(keys))
			if err := insist(t, func() error { _, err := c.c.Put(t.Context(), key, strings.Repeat("v", 10_000)); return err }); err != nil {
				t.Fatal(err)
			}
			keys = append(keys, key)
		}
	}
	put(100)
	best := c.leader()
	behind, lost := c.others(best)[0], c.others(best)[1]
	behind.Kill()
	put(300)

	recover := func(arguments ...string) *process {
		return start(t, append([]string{kvorum, "recover"}, arguments...)...)
	}
	to := newSite(t)
	if p := recover(best.dir, behind.dir, "--data-dir="+to.dir); p.ExitCode(t) == 0 || !strings.Contains(p.Log.String(), "is in use by process") {
		t.Errorf("the directory of a running member is not refused: %s", p.Log)
	}
	best.Kill()
	lost.Kill()
	if err := os.RemoveAll(lost.dir); err != nil {
		t.Fatal(err)
	}
	before := contents(t, best.dir)
	for _, arguments := range [][]string{{best.dir, behind.dir}, {behind.dir, best.dir}} {
		p := recover(arguments...)
		if p.ExitCode(t) != 0 || !strings.Contains(p.Log.String(), best.dir+" is the best. Every change that was acknowledged is in it.") {
			t.Errorf("recover %v: %s", arguments, p.Log)
		}
	}
	if p := recover(behind.dir); p.ExitCode(t) != 0 || !strings.Contains(p.Log.String(), "may be missing") {
		t.Errorf("one of three directories is said to be complete: %s", p.Log)
	}

	// Killed at any time, the command leaves a complete new directory or starts again.
	interrupted := 0
	for i, done := 0, false; !done; i++ {
		p := recover(best.dir, behind.dir, "--data-dir="+to.dir)
		select {
		case <-p.Exited():
			done = true
		case <-time.After(time.Duration(10*i) * time.Millisecond):
			p.Kill()
			interrupted++
		}
		if done && p.ExitCode(t) != 0 && !strings.Contains(p.Log.String(), "not empty") {
			t.Fatalf("after %d kills: %s", interrupted, p.Log)
		}
	}
	t.Logf("killed %d times", interrupted)
	for _, line := range difference(before, contents(t, best.dir)) {
		t.Errorf("the old directory was changed: %s", line)
	}

	recovered := &cluster{t: t, flags: clusterFlags}
	first := recovered.newMember()
	first.site = to
	first.client = to.client(t)
	recovered.join(first)
	first.ready(t, first.client)
	for i := range 2 {
		m := recovered.newMember()
		m.name = fmt.Sprintf("joined%d", i)
		recovered.join(m, "--join="+first.peer)
		recovered.awaitLog(m, "ready to serve client requests")
	}
	recovered.wantKeys(keys)
	recovered.wantEqual()
}
