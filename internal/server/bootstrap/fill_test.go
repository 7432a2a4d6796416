package bootstrap

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/host"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var filled = Identity{Cluster: 1, Member: 2}

func load(m *state.Machine, l *state.Loader) error {
	return errors.Join(
		l.Add(&state.Record{Revision: 5, Key: []byte("a"), Create: 5, Version: 1}),
		l.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1, Members: []state.Member{{ID: 2}}}),
	)
}

// open returns the error with which a server would refuse the directory.
func open(dir string) error {
	d, err := OpenDataDir(dir)
	if err != nil {
		return err
	}
	return d.Close()
}

// A copy of the directory is what a crash at the same moment would leave.
func TestFill_BeginsAgainAfterCrash(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	var crashes []string
	crash := func() {
		left := t.TempDir()
		must(t, os.CopyFS(left, os.DirFS(dir)))
		crashes = append(crashes, left)
	}
	must(t, Fill(dir, filled, func(m *state.Machine, l *state.Loader) error {
		crash()
		err := load(m, l)
		crash()
		return err
	}))
	must(t, open(dir))

	onlyTemporary := t.TempDir()
	must(t, os.WriteFile(filepath.Join(onlyTemporary, datadir.Identity+newSuffix), []byte("{"), 0o600))
	for i, left := range crashes {
		if err := open(left); err == nil || !strings.Contains(err.Error(), "run that command again") {
			t.Errorf("crash %d: a server starts: %v", i, err)
		}
	}
	for i, left := range append(crashes, onlyTemporary) {
		must(t, Fill(left, filled, load))
		if err := open(left); err != nil {
			t.Errorf("crash %d, filled again: %v", i, err)
		}
	}
}

func TestFill_LeavesNothingAfterError(t *testing.T) {
	failed := errors.New("failed")
	fail := func(_ *state.Machine, l *state.Loader) error {
		return errors.Join(l.Add(&state.Record{Revision: 5, Key: []byte("a"), Create: 5, Version: 1}), l.Commit(), failed)
	}
	missing, empty := filepath.Join(t.TempDir(), "new"), t.TempDir()
	must(t, os.Mkdir(filepath.Join(empty, "lost+found"), 0o700))
	for _, dir := range []string{missing, empty} {
		if err := Fill(dir, filled, fail); !errors.Is(err, failed) {
			t.Error(err)
		}
	}
	if _, err := os.Stat(missing); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory still exists: %v", err)
	}
	if entries, err := os.ReadDir(empty); err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v, %v", entries, err)
	}
	must(t, Fill(empty, filled, load))
}

func TestFill_KeepsOtherData(t *testing.T) {
	used, other := t.TempDir(), t.TempDir()
	must(t, Fill(used, filled, load))
	must(t, os.WriteFile(filepath.Join(other, "file"), nil, 0o600))
	for _, dir := range []string{used, other} {
		err := Fill(dir, filled, func(*state.Machine, *state.Loader) error { panic("reached") })
		if err == nil || !strings.HasPrefix(err.Error(), `data-dir "`+dir+`" not empty or could not be read`) {
			t.Error(err)
		}
	}
	must(t, open(used))
	if entries, err := os.ReadDir(other); err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v, %v", entries, err)
	}
}

// Versions that do not know unfinished directories refuse them because of their format. Once
// the server has run, they can open them.
func TestSaveIdentity_UsesOldestFormat(t *testing.T) {
	d := &DataDir{Path: t.TempDir()}
	for _, c := range []struct {
		id     Identity
		format int
	}{{Identity{Started: true}, 1}, {Identity{Restored: true}, 2}, {Identity{Unfinished: true}, 2}} {
		must(t, d.SaveIdentity(c.id))
		if d.Identity.Format != c.format {
			t.Errorf("%+v has format %d, want %d", c.id, d.Identity.Format, c.format)
		}
	}
}

// The doctor of the command line client reads the file too.
func TestSaveIdentity_NamesOwner(t *testing.T) {
	dir := t.TempDir()
	d, err := OpenDataDir(dir)
	must(t, err)
	must(t, errors.Join(d.SaveIdentity(Identity{Cluster: 1 << 63, Member: 7}), d.Close()))
	if cluster, member := host.Owner(dir); cluster != 1<<63 || member != 7 {
		t.Errorf("cluster %d, member %d", cluster, member)
	}
}
