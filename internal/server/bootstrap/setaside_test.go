package bootstrap

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// contentOf returns the files below a directory with their texts.
func contentOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == lockName {
			return err
		}
		text, err := os.ReadFile(path)
		files[strings.TrimPrefix(path, dir)] = string(text)
		return err
	}))
	return files
}

// usedDirectory returns the directory of a member that has run.
func usedDirectory(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "wal"), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "wal", "log"), []byte("entries"), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "audit.log"), []byte("lines"), 0o600))
	must(t, (&DataDir{Path: dir}).SaveIdentity(Identity{Cluster: 7, Member: 8, Started: true}))
	return dir
}

func TestSetAside_KeepsTheOldData(t *testing.T) {
	dir := usedDirectory(t)
	old := contentOf(t, dir)
	kept, _, err := SetAside(dir)
	must(t, err)
	if err := open(dir); err == nil || !strings.Contains(err.Error(), "run that command again") {
		t.Errorf("a server starts before Fill: %v", err)
	}
	must(t, Fill(dir, filled, load))
	must(t, open(dir))
	checkKept(t, dir, kept, old)
}

// checkKept checks that the audit log is still in a restored directory, and that the rest of its old content is in kept.
func checkKept(t *testing.T, dir, kept string, old map[string]string) {
	t.Helper()
	const audit = "/audit.log"
	if got := contentOf(t, dir)[audit]; got != old[audit] {
		t.Errorf("the audit log is %q, want %q", got, old[audit])
	}
	want := maps.Clone(old)
	delete(want, audit)
	if got := contentOf(t, kept); !maps.Equal(got, want) {
		t.Errorf("kept %v, want %v", got, want)
	}
}

func TestSetAside_Undo(t *testing.T) {
	dir := usedDirectory(t)
	old := contentOf(t, dir)
	_, undo, err := SetAside(dir)
	must(t, err)
	must(t, undo())
	if got := contentOf(t, dir); !maps.Equal(got, old) {
		t.Errorf("got back %v, want %v", got, old)
	}
}

// A restore is killed while it fills the directory. The next one knows of the old data, and if it
// fails, no server finds an empty directory, which it would take for that of a new member.
func TestSetAside_AfterInterruptedFill(t *testing.T) {
	dir, left := usedDirectory(t), t.TempDir()
	old := contentOf(t, dir)
	first, _, err := SetAside(dir)
	must(t, err)
	must(t, Fill(dir, filled, func(m *state.Machine, l *state.Loader) error {
		return errors.Join(os.CopyFS(left, os.DirFS(dir)), load(m, l)) // what a crash would leave
	}))

	kept, undo, err := SetAside(left)
	must(t, err)
	if kept != filepath.Join(left, filepath.Base(first)) {
		t.Errorf("the old data are in %q, want %s", kept, filepath.Base(first))
	}
	failed := errors.New("failed")
	for range 2 {
		if err := Fill(left, filled, func(*state.Machine, *state.Loader) error { return failed }); !errors.Is(err, failed) {
			t.Error(err)
		}
		if err := open(left); err == nil || !strings.Contains(err.Error(), "run that command again") {
			t.Errorf("a server starts: %v", err)
		}
	}
	must(t, undo())
	if got := contentOf(t, left); !maps.Equal(got, old) {
		t.Errorf("got back %v, want %v", got, old)
	}
}

func TestSetAside_NeedsNoContent(t *testing.T) {
	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "missing")} {
		kept, undo, err := SetAside(dir)
		if kept != "" || err != nil {
			t.Errorf("kept %q, %v", kept, err)
		}
		must(t, undo())
	}
}

// Each step of SetAside may be the last one before a crash.
func TestSetAside_ContinuesAfterCrash(t *testing.T) {
	const from = replacingPrefix + "1"
	steps := []func(t *testing.T, dir string){
		func(t *testing.T, dir string) { must(t, os.Mkdir(filepath.Join(dir, from), 0o700)) },
		func(t *testing.T, dir string) {
			text, err := os.ReadFile(filepath.Join(dir, datadir.Identity))
			must(t, err)
			must(t, os.WriteFile(filepath.Join(dir, from, datadir.Identity), text, 0o600))
		},
		func(t *testing.T, dir string) {
			must(t, (&DataDir{Path: dir}).SaveIdentity(Identity{Unfinished: true, Replaced: replacedPrefix + "1"}))
		},
		func(t *testing.T, dir string) {
			must(t, os.Rename(filepath.Join(dir, "wal"), filepath.Join(dir, from, "wal")))
		},
		func(t *testing.T, dir string) {
			must(t, os.Rename(filepath.Join(dir, "audit.log"), filepath.Join(dir, from, "audit.log")))
		},
	}
	for last := range steps {
		dir := usedDirectory(t)
		old := contentOf(t, dir)
		for _, step := range steps[:last+1] {
			step(t, dir)
		}
		if err := Fill(dir, filled, load); err == nil {
			t.Errorf("step %d: Fill overwrites data that were not moved yet", last)
		}
		kept, _, err := SetAside(dir)
		must(t, err)
		must(t, Fill(dir, filled, load))
		must(t, open(dir))
		checkKept(t, dir, kept, old)
	}
}
