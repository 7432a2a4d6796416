package restore_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestFromArchive_NeverSplicesAClone(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	backups, originalDir, cloneDir := t.TempDir(), t.TempDir(), t.TempDir()
	a := archiveIn(t, backups)
	s := start(t, kvorum.Config{DataDir: originalDir, Flags: backupFlags(backups)})
	awaitBranches(t, a, 1)
	awaitBranches(t, a, put(t, s.Client(), "a"))
	must(t, s.Close())
	must(t, os.CopyFS(cloneDir, os.DirFS(originalDir)))

	clone := start(t, kvorum.Config{DataDir: cloneDir, Flags: backupFlags(backups)})
	cloned := put(t, clone.Client(), "x")
	awaitBranches(t, a, cloned)
	must(t, clone.Close())

	log := &logWatch{text: "has a second writer"}
	s = start(t, kvorum.Config{
		DataDir: originalDir, Flags: backupFlags(backups), Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	put(t, s.Client(), "b")
	awaitBranches(t, a, cloned, put(t, s.Client(), "c"))
	wait.For(t, "the second writer to be reported", log.seen.Load)
	must(t, s.Close())

	o := fromArchive(backups, t.TempDir())
	_, err := restore.FromArchive(t.Context(), o)
	var got []string
	for _, choice := range regexp.MustCompile(`--history (\w{32})`).FindAllStringSubmatch(fmt.Sprint(err), -1) {
		o.History = choice[1]
		keys, _ := restored(t, o)
		got = append(got, keys)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"abc", "ax"}) {
		t.Errorf("restored %q after the error %v", got, err)
	}
}

// awaitChanges waits until changes up to a revision are saved.
func awaitChanges(t *testing.T, location string, revision int64) {
	t.Helper()
	wait.For(t, "the changes to be saved", func() bool {
		all, err := archiveIn(t, location).List(t.Context())
		must(t, err)
		return slices.ContainsFunc(all.Changes, func(x archive.Backup) bool { return x.Revision == revision })
	})
}

// The files of earlier versions have no links, so only their content shows that they do not belong together.
func TestFromArchive_RejectsSplicedFilesWithoutLinks(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	backups, other, originalDir, cloneDir := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	s := start(t, kvorum.Config{DataDir: originalDir, Flags: backupFlags(backups)})
	awaitBranches(t, archiveIn(t, backups), 1)
	awaitChanges(t, backups, put(t, s.Client(), "k"))
	wait.For(t, "a backup that makes no other one due", func() bool {
		all, err := archiveIn(t, backups).List(t.Context())
		must(t, err)
		newest, _ := all.Newest(time.Time{})
		return !newest.History.IsZero() && all.Continuous()
	})
	must(t, s.Close())
	must(t, os.CopyFS(cloneDir, os.DirFS(originalDir)))
	must(t, os.CopyFS(other, os.DirFS(backups)))
	write := func(dataDir, to string, keys ...string) {
		// Without backups, so that all keys are in one file of changes afterwards.
		s := start(t, kvorum.Config{DataDir: dataDir})
		var revision int64
		for _, key := range keys {
			revision = put(t, s.Client(), key)
		}
		must(t, s.Close())
		s = start(t, kvorum.Config{DataDir: dataDir, Flags: backupFlags(to)})
		awaitChanges(t, to, revision)
		must(t, s.Close())
	}
	write(cloneDir, other, "x")
	write(originalDir, backups, "a", "b")

	merged := t.TempDir()
	for _, dir := range []string{backups, other} {
		entries, err := os.ReadDir(dir)
		must(t, err)
		for _, e := range entries {
			if !strings.Contains(e.Name(), ".by-") {
				must(t, os.Rename(filepath.Join(dir, e.Name()), filepath.Join(merged, e.Name())))
			}
		}
	}
	_, err := restore.FromArchive(t.Context(), fromArchive(merged, t.TempDir()))
	if err == nil || !strings.Contains(err.Error(), "do not continue the files before them") {
		t.Errorf("got %v", err)
	}
}
