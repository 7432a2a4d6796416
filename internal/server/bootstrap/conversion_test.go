package bootstrap

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A conversion is interrupted after each step. etcd must then have all its files or be unable to start, no server may
// take the directory for a new one, and the next conversion must finish.
func TestConversion_SurvivesACrashAtEachStep(t *testing.T) {
	testenv.Parallel(t)
	for _, separateLog := range []bool{false, true} {
		for done, all := 0, false; !all; done++ {
			dir, walDir := t.TempDir(), ""
			logDir := filepath.Join(dir, "member", "wal")
			if separateLog {
				walDir = t.TempDir()
				logDir = walDir
			}
			writeFiles(t, dir+"/member/snap/db", logDir+"/0-0.wal")
			id := NewIdentity()

			c, err := OpenConversion(dir, walDir)
			must(t, err)
			steps := []func() error{func() error { return c.Stage(id, load) }, func() error { return c.Fence(7) }, c.Commit}
			for i := 0; i < done; i++ {
				must(t, steps[i]())
				if i == 2 {
					converted := datadir.UnfinishedConversion(dir)
					steps = append(steps, c.finishSteps(converted, keptFor(converted))...)
				}
			}
			all = done > 3 && done == len(steps)
			must(t, c.dir.Close())

			intact := exists(dir+"/member/snap/db") && exists(logDir+"/0-0.wal")
			stopsEtcd := isDir(filepath.Join(logDir, etcdwal.Fence)) || datadir.IsMarked(dir+"/member")
			if stopsEtcd != (done > 1) || !stopsEtcd && !intact {
				t.Fatalf("after %d steps: etcd cannot start: %t; it has its files: %t", done, stopsEtcd, intact)
			}
			if _, err := ReadIdentity(dir); (err == nil) != all {
				t.Fatalf("after %d steps, a server gets the error %v", done, err)
			}
			if !all {
				finishConversion(t, dir, walDir, id, done)
			}

			got, err := ReadIdentity(dir)
			if err != nil || got.Member != id.Member || !got.Converted || !isDir(dir+"/member/table") {
				t.Fatalf("after %d steps and a restart: %+v, %v", done, got, err)
			}
			kept := datadir.SetAside(dir)
			if len(kept) != 1 || !exists(kept[0]+"/member/snap/db") || !exists(kept[0]+"/member/wal/0-0.wal") ||
				exists(filepath.Join(kept[0], "member", "wal", etcdwal.Fence)) || exists(logDir+"/0-0.wal") {
				t.Fatalf("after %d steps and a restart, the files of etcd are not in %v", done, kept)
			}
		}
	}
}

func finishConversion(t *testing.T, dir, walDir string, id Identity, done int) {
	t.Helper()
	c, err := OpenConversion(dir, walDir)
	must(t, err)
	if !c.Committed() {
		if fenced, supports, err := c.Fenced(); err != nil || fenced != (done == 2) || fenced && supports != 7 {
			t.Fatalf("after %d steps: fenced %t, supports %d, %v", done, fenced, supports, err)
		}
		must(t, c.Stage(id, load))
		must(t, c.Commit())
	}
	_, err = c.Finish()
	must(t, err)
	must(t, c.Close())
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

func TestConversion_RejectsDataOfBothPrograms(t *testing.T) {
	for _, identity := range []string{"identity.json", "member/identity.json"} {
		dir := t.TempDir()
		writeFiles(t, dir+"/member/snap/db", dir+"/"+identity)
		before := contentOf(t, dir)
		if _, err := OpenConversion(dir, ""); err == nil || !strings.Contains(err.Error(), "both etcd") {
			t.Errorf("with %s: %v", identity, err)
		}
		if !maps.Equal(before, contentOf(t, dir)) {
			t.Errorf("with %s, the directory has changed", identity)
		}
	}
}

// etcd's tools restore into member/, also after a script has deleted it and left the links.
func TestFillForEtcd(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	type loadFunc = func(*state.Machine, *state.Loader) error
	for _, fill := range []func(string, Identity, loadFunc) error{FillForEtcd, FillForEtcd, Fill} {
		id := NewIdentity()
		must(t, fill(dir, id, load))
		got, err := ReadIdentity(dir)
		if err != nil || got.Member != id.Member || !exists(dir+"/member/table") || !exists(dir+"/identity.json") {
			t.Fatalf("got %+v, %v", got, err)
		}
		if err := fill(dir, id, load); err == nil || !strings.Contains(err.Error(), `"`+dir+`" not empty`) {
			t.Errorf("a second restore: %v", err)
		}
		must(t, os.RemoveAll(dir+"/member"))
	}

	dir = filepath.Join(t.TempDir(), "data")
	fail := func(*state.Machine, *state.Loader) error { return os.ErrInvalid }
	if FillForEtcd(dir, NewIdentity(), fail) == nil || exists(dir) {
		t.Error("a failed restore leaves the directory")
	}
}
