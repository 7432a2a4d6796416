package restore_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func backupFlags(to string, more ...string) []string {
	return append([]string{"--backup-to=" + to, "--backup-changes-interval=1s"}, more...)
}

// logWatch notices a text in a log.
type logWatch struct {
	text string
	seen atomic.Bool
}

func (w *logWatch) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(w.text)) {
		w.seen.Store(true)
	}
	return len(line), nil
}

// awaitBranches waits until the newest states of the branches have some revisions, in ascending order.
func awaitBranches(t *testing.T, a *archive.Archive, want ...int64) {
	t.Helper()
	wait.For(t, fmt.Sprint("the revisions ", want, " to be saved"), func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		var got []int64
		for _, b := range all.Branches() {
			got = append(got, b.State.Revision)
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

// A server has lost its disk and starts with its usual flags.
func TestFromArchive_IgnoresAnEmptyServer(t *testing.T) {
	t.Parallel()
	backups := t.TempDir()
	a := archiveIn(t, backups)
	c := start(t, kvorum.Config{Temporary: true, Flags: backupFlags(backups)}).Client()
	awaitBranches(t, a, put(t, c, "a"))

	log := &logWatch{text: "there is no recent backup"}
	empty := start(t, kvorum.Config{
		Temporary: true,
		Flags:     backupFlags(backups, "--backup-keep=1"), Logger: slog.New(slog.NewTextHandler(log, nil)),
	})
	for range 5 {
		put(t, empty.Client(), "x")
	}
	wait.For(t, "the empty server to be rejected", log.seen.Load)
	awaitBranches(t, a, put(t, c, "b"))
	if got, _ := restored(t, fromArchive(backups, "")); got != "ab" {
		t.Errorf("restored the keys %q", got)
	}
}

func TestFromArchive_AsksWhichHistory(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	backups, dir := t.TempDir(), t.TempDir()
	a := archiveIn(t, backups)
	originalDir := t.TempDir()
	original := start(t, kvorum.Config{DataDir: originalDir, Flags: backupFlags(backups)})
	awaitBranches(t, a, 1)
	first := put(t, original.Client(), "a")
	last := put(t, original.Client(), "b")
	awaitBranches(t, a, last)
	must(t, original.Close())

	// The restored cluster continues the destination, and earlier states remain available.
	o := fromArchive(backups, dir)
	o.Revision, o.BumpRevision = first, 100
	_, err := restore.FromArchive(t.Context(), o)
	must(t, err)
	copied := put(t, start(t, kvorum.Config{DataDir: dir, Flags: backupFlags(backups, "--backup-keep=1")}).Client(), "c")
	awaitBranches(t, a, copied)
	if got, _ := restored(t, fromArchive(backups, "")); got != "ac" {
		t.Errorf("restored the keys %q", got)
	}
	o.Revision = last
	if got, _ := restored(t, o); got != "ab" {
		t.Errorf("restored the keys %q of the original cluster", got)
	}

	// The original cluster comes back.
	original = start(t, kvorum.Config{DataDir: originalDir, Flags: backupFlags(backups)})
	awaitBranches(t, a, put(t, original.Client(), "d"), copied)
	o = fromArchive(backups, t.TempDir())
	_, err = restore.FromArchive(t.Context(), o)
	var got []string
	for _, choice := range regexp.MustCompile(`--history (\w{32})`).FindAllStringSubmatch(fmt.Sprint(err), -1) {
		o.History = choice[1]
		keys, _ := restored(t, o)
		got = append(got, keys)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"abd", "ac"}) {
		t.Errorf("restored %q after the error %v", got, err)
	}
}

func TestRun_ContinuesTheDestinationOfTheSnapshot(t *testing.T) {
	t.Parallel()
	backups := t.TempDir()
	a := archiveIn(t, backups)
	s := start(t, kvorum.Config{Temporary: true, Flags: backupFlags(backups)})
	o := options(t, save(t, s.Client()))
	put(t, s.Client(), "a")
	awaitBranches(t, a, put(t, s.Client(), "b"))
	must(t, s.Close())
	must(t, restore.Run(t.Context(), o))
	awaitBranches(t, a, put(t, start(t, kvorum.Config{DataDir: o.DataDir, Flags: backupFlags(backups)}).Client(), "c"))
}

// Compactions and leases without keys do not change the revision.
func TestFromArchive_KeepsCompactionsAndEndedLeases(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	backups, ctx := t.TempDir(), t.Context()
	a := archiveIn(t, backups)
	dir := t.TempDir()
	s := start(t, kvorum.Config{DataDir: dir})
	inBackup, err := s.Client().Grant(ctx, 1000)
	must(t, err)
	must(t, s.Close())
	c := start(t, kvorum.Config{DataDir: dir, Flags: backupFlags(backups)}).Client()
	awaitBranches(t, a, 1)
	withKey, err := c.Grant(ctx, 1000)
	must(t, err)
	leased, err := c.Put(ctx, "leased", "v", clientv3.WithLease(withKey.ID))
	must(t, err)
	_, err = c.Revoke(ctx, withKey.ID)
	must(t, err)
	revision := put(t, c, "a")
	awaitBranches(t, a, revision)

	_, err = c.Compact(ctx, revision)
	must(t, err)
	_, err = c.Revoke(ctx, inBackup.ID)
	must(t, err)
	live, err := c.Grant(ctx, 777)
	must(t, err)
	// describe restores a revision, and returns the compacted one and the leases.
	describe := func(revision int64) string {
		o := fromArchive(backups, t.TempDir())
		o.Revision, o.BumpRevision = revision, 0
		_, err := restore.FromArchive(ctx, o)
		must(t, err)
		s := start(t, kvorum.Config{DataDir: o.DataDir})
		defer s.Close()
		hash, err := s.Client().HashKV(ctx, s.ClientURLs()[0], 0)
		must(t, err)
		leases, err := s.Client().Leases(ctx)
		must(t, err)
		return fmt.Sprint(hash.CompactRevision, leases.Leases)
	}
	want := fmt.Sprint(revision, []clientv3.LeaseStatus{{ID: live.ID}})
	wait.For(t, "a restore with "+want, func() bool { return describe(0) == want })
	if got := describe(leased.Header.Revision); !strings.HasPrefix(got, "-1 ") || !strings.Contains(got, fmt.Sprint(withKey.ID)) {
		t.Errorf("while lease %d had a key: %s", withKey.ID, got)
	}
}

func TestTry_ComparesHashes(t *testing.T) {
	t.Parallel()
	backups, temporary := t.TempDir(), t.TempDir()
	a := archiveIn(t, backups)
	s := start(t, kvorum.Config{Temporary: true, Flags: backupFlags(backups)})
	awaitBranches(t, a, 1)
	put(t, s.Client(), "a")
	revision := put(t, s.Client(), "a")
	awaitBranches(t, a, revision)
	_, err := s.Client().Compact(t.Context(), revision-1)
	must(t, err)
	hash, err := s.Client().HashKV(t.Context(), s.ClientURLs()[0], revision)
	must(t, err)
	must(t, s.Close())
	try := func(hashOfCluster uint32) (restore.Trial, error) {
		return restore.Try(t.Context(), fromArchive(backups, temporary), func(int64) (uint32, int64, bool, error) {
			return hashOfCluster, hash.CompactRevision, true, nil
		})
	}
	if got, err := try(hash.Hash); err != nil || !got.Cluster || got.Changes == 0 || got.Revision != revision {
		t.Errorf("got %+v, %v", got, err)
	}
	if _, err := try(hash.Hash + 1); err == nil || !strings.Contains(err.Error(), "but the cluster has") {
		t.Errorf("with another cluster: %v", err)
	}

	// A file that matches its checksum, but not what the leader has recorded.
	all, err := a.List(t.Context())
	must(t, err)
	x := all.Changes[slices.IndexFunc(all.Changes, func(x archive.Backup) bool { return x.Revision == revision })]
	wrong := x
	wrong.Hash++
	_, err = a.Save(t.Context(), wrong, func(to io.Writer) error { return a.Read(t.Context(), x, to) })
	must(t, err)
	must(t, a.Delete(t.Context(), x))
	if _, err := try(hash.Hash); err == nil || !strings.Contains(err.Error(), "but saved with") {
		t.Errorf("with other changes: %v", err)
	}
	if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}
