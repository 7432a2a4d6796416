package bootstrap

import (
	"errors"
	"log/slog"
	"os"
	"testing"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/testenv"
)

// A rollback is interrupted after each step. Neither program may start on a part of the files, and the next rollback
// must finish.
func TestRollBack_SurvivesACrashAtEachStep(t *testing.T) {
	testenv.Parallel(t)
	accept := func(string) error { return nil }
	for _, separateLog := range []bool{false, true} {
		for done, all := 0, false; !all; done++ {
			dir, walDir := t.TempDir(), ""
			if separateLog {
				walDir = t.TempDir()
			}
			c := newConversion(dir, walDir)
			writeFiles(t, dir+"/member/snap/db", c.logDir+"/0-0.wal")
			finishConversion(t, dir, walDir, NewIdentity(), 0)
			writeFiles(t, c.logDir+"/kvorum.wal")
			must(t, c.dir.KeepEtcdLayout(dir, true))
			if _, err := RollBack(dir, walDir, func(string) error { return os.ErrInvalid }); err == nil || !exists(dir+"/table") {
				t.Fatalf("after a failed check: %v", err)
			}

			steps, _, err := c.planRollback(accept)
			must(t, errors.Join(err, c.run(steps[:done]), c.dir.Close()))
			all = done == len(steps)
			stopsEtcd := func() bool { return isDir(c.logDir+"/"+etcdwal.Fence) || datadir.IsMarked(dir+"/member") }
			_, err = Inspect(&config.Server{DataDir: dir}, slog.New(slog.DiscardHandler))
			if stopsEtcd() == all || (err == nil) != (done < 2) {
				t.Fatalf("after %d steps: etcd cannot start: %t; kvorum gets the error %v", done, stopsEtcd(), err)
			}

			_, err = RollBack(dir, walDir, accept)
			must(t, err)
			links, _ := os.ReadDir(dir)
			aside := datadir.SetAside(dir + "/member")
			restored := exists(dir+"/member/snap/db") && exists(c.logDir+"/0-0.wal") && !exists(c.logDir+"/kvorum.wal")
			if !restored || stopsEtcd() || len(links) != 1 || len(aside) != 1 || !exists(aside[0]+"/table") {
				t.Fatalf("after %d steps and a second rollback, the directory has %v and %v", done, links, aside)
			}
			finishConversion(t, dir, walDir, NewIdentity(), 0)
		}
	}
}

func TestNewName_IsUniqueAndOrdered(t *testing.T) {
	for range 10 {
		if first, second := newName(replacedPrefix), newName(replacedPrefix); first >= second {
			t.Fatalf("%s follows %s", second, first)
		}
	}
}
