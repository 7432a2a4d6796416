package restore_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// runOnce starts a single member on a directory, puts a key and stops it.
func runOnce(t *testing.T, dir, key string) {
	t.Helper()
	s := start(t, kvorum.Config{DataDir: dir, Flags: []string{"--name=" + key}})
	wait.For(t, "the start to be committed", func() bool {
		list, err := s.Client().MemberList(t.Context())
		return err == nil && list.Members[0].Name == key
	})
	put(t, s.Client(), key)
	must(t, s.Close())
}

func TestExamine_FindsCopiesAndDataThatWasSetAside(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	dir, older, clone := t.TempDir(), t.TempDir(), t.TempDir()
	runOnce(t, dir, "a")
	must(t, os.CopyFS(older, os.DirFS(dir)))
	must(t, os.CopyFS(clone, os.DirFS(dir)))
	runOnce(t, dir, "b")
	runOnce(t, clone, "x")

	if _, err := restore.Best(restore.Examine([]string{dir, clone})); !errors.As(err, new(*restore.ConflictError)) {
		t.Errorf("with a clone: %v", err)
	}
	all := restore.Examine([]string{older, dir})
	best, err := restore.Best(all)
	if err != nil || best.Dir != dir || !restore.Complete(best, all) || all[0].Unproven(best, all) == "" {
		t.Errorf("with an older copy: %s, %v, of %+v", best.Dir, err, all)
	}

	kept, _, err := bootstrap.SetAside(dir)
	must(t, err)
	all = restore.Examine([]string{dir})
	best, err = restore.Best(all)
	if err != nil || best.Dir != kept || best.Revision != 3 || restore.Complete(best, all) {
		t.Errorf("after the data was set aside: %s at revision %d, %v", best.Dir, best.Revision, err)
	}
	to := filepath.Join(t.TempDir(), "recovered")
	must(t, restore.Recover(t.Context(), restore.RecoverOptions{From: dir, DataDir: to, Progress: func(string, int64, int64) {}}))
	got, err := start(t, kvorum.Config{DataDir: to}).Client().Get(t.Context(), "b")
	if err != nil || got.Count != 1 {
		t.Errorf("the recovered store has %v, %v", got, err)
	}
}
