//go:build process

package crash

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A restore that is killed leaves either a complete directory, or one on which no server
// starts and with which the next restore begins again.
func TestRestore_Killed(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	const keys = 200
	from := newSite(t)
	p := from.start(t)
	c := from.client(t)
	p.ready(t, c)
	for i := range keys {
		if _, err := c.Put(t.Context(), "key"+strconv.Itoa(i), strings.Repeat("v", 50_000)); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "backup.db")
	if p := start(t, kvorum, "--endpoints="+from.addr, "snapshot", "save", file); p.ExitCode(t) != 0 {
		t.Fatalf("save: %s", p.Log)
	}

	to := newSite(t)
	restore := func() *process { return start(t, kvorum, "snapshot", "restore", file, "--data-dir="+to.dir) }
	began := time.Now()
	if p := restore(); p.ExitCode(t) != 0 || !strings.Contains(p.Log.String(), "Warning: authentication is disabled") {
		t.Fatalf("restore: %s", p.Log)
	}
	duration := time.Since(began)

	const kills = 4
	interrupted := 0
	for i := range kills {
		if err := os.RemoveAll(to.dir); err != nil {
			t.Fatal(err)
		}
		p := restore()
		for _, err := os.Stat(to.dir); err != nil && p.Running(); _, err = os.Stat(to.dir) {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(duration * time.Duration(i) / kills)
		p.Kill()

		again := restore()
		if again.ExitCode(t) == 0 {
			interrupted++
		} else if !strings.Contains(again.Log.String(), "not empty") {
			t.Errorf("restore after kill %d: %s", i, again.Log)
		}
		wantKeys(t, to, keys)
	}
	t.Logf("%d of %d restores were interrupted", interrupted, kills)
}

// A restore is killed at many of its changes to the disk, in turn. The next one begins again, unless the first one
// was complete.
func TestRestore_KilledAtEachStep(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	if err := exec.Command("strace", "-f", "-o", os.DevNull, "true").Run(); err != nil {
		testenv.Missing(t, "strace cannot be run here: %v", err)
	}
	from := newSite(t)
	p, c := from.start(t), from.client(t)
	p.ready(t, c)
	if _, err := c.Put(t.Context(), "key", "v"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "backup.db")
	if p := start(t, kvorum, "--endpoints="+from.addr, "snapshot", "save", file); p.ExitCode(t) != 0 {
		t.Fatalf("save: %s", p.Log)
	}

	again, finished := 0, 0
	for _, call := range []string{"renameat", "fsync", "fdatasync", "unlinkat", "mkdirat", "openat", "write"} {
		for when, killed := 1, true; killed; when++ {
			if call == "openat" || call == "write" {
				when += 5
			}
			to := newSite(t)
			restore := []string{kvorum, "snapshot", "restore", file, "--data-dir=" + to.dir}
			p := start(t, append([]string{"strace", "-f", "-o", os.DevNull, "-e", "trace=" + call,
				"-e", fmt.Sprintf("inject=%s:signal=KILL:when=%d", call, when)}, restore...)...)
			if killed = p.ExitCode(t) != 0; !killed {
				continue
			}
			if p := start(t, restore...); p.ExitCode(t) == 0 {
				again++
				continue
			} else if !strings.Contains(p.Log.String(), "not empty") {
				t.Fatalf("the restore after a kill at %s %d: %s", call, when, p.Log)
			}
			finished++
			wantKeys(t, to, 1)
		}
	}
	t.Logf("%d restores began again, %d were complete", again, finished)
}

// wantKeys starts a server and counts its keys.
func wantKeys(t *testing.T, s site, want int64) {
	t.Helper()
	p, c := s.start(t), s.client(t)
	p.ready(t, c)
	if r, err := c.Get(t.Context(), "key", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || r.Count != want {
		t.Errorf("%v keys, %v; want %d", r, err, want)
	}
	p.Kill()
}
