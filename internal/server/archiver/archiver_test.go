package archiver_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func put(t *testing.T, c *clientv3.Client, key string) (revision int64) {
	t.Helper()
	r, err := c.Put(t.Context(), key, "v")
	must(t, err)
	return r.Header.Revision
}

func open(t *testing.T, dir string) *archive.Archive {
	t.Helper()
	a, err := archive.Open(archive.Options{Location: dir})
	must(t, err)
	return a
}

// awaitBackup waits for a backup that contains a revision.
func awaitBackup(t *testing.T, a *archive.Archive, revision int64) (newest archive.Backup) {
	t.Helper()
	wait.For(t, "a backup", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		newest, _ = all.Newest(time.Time{})
		return newest.Revision >= revision
	})
	return newest
}

func TestArchiver_AnotherMemberTakesOver(t *testing.T) {
	testenv.Full(t)
	for _, pieces := range []string{"false", "true"} {
		t.Run("pieces "+pieces, func(t *testing.T) { testAnotherMemberTakesOver(t, "--backup-pieces="+pieces) })
	}
}

func testAnotherMemberTakesOver(t *testing.T, flag string) {
	dir := t.TempDir()
	c := kvorumtest.Start(t, 3, "--backup-to="+dir, "--backup-interval=1s", "--backup-keep=0", flag)
	a := open(t, dir)
	awaitBackup(t, a, put(t, c.Client(), "before"))

	c.Kill(c.Leader())
	revision := put(t, c.Server(c.Leader()).Client(), "after")
	newest := awaitBackup(t, a, revision)
	if newest.Pieces != strings.HasSuffix(flag, "true") {
		t.Errorf("with %s, the backup is %+v", flag, newest)
	}

	var content bytes.Buffer
	must(t, a.Read(t.Context(), newest, &content))
	file := bytes.NewReader(content.Bytes())
	f, err := etcdfile.Open(file, file.Size())
	must(t, err)
	must(t, f.CheckHash(file))
	got, err := f.HashKV(revision)
	must(t, err)
	want, err := pb.NewMaintenanceClient(c.Server(c.Leader()).Client().ActiveConnection()).HashKV(t.Context(), &pb.HashKVRequest{Revision: revision})
	must(t, err)
	if got.Hash != want.Hash {
		t.Errorf("the backup has the hash %d, the cluster %d", got.Hash, want.Hash)
	}
}

func TestArchiver_LeaderEndsDuringUpload(t *testing.T) {
	testenv.Full(t)
	for name, end := range map[string]func(*kvorumtest.Cluster, int){"killed": (*kvorumtest.Cluster).Kill, "stopped": (*kvorumtest.Cluster).Stop} {
		t.Run(name, func(t *testing.T) {
			bucket := s3server.New(t)
			bucket.Hang(true)
			c := kvorumtest.Start(t, 3, "--backup-to="+bucket.Location, "--backup-interval=1s")
			revision := put(t, c.Client(), "key")
			wait.For(t, "an upload", func() bool { return bucket.Hanging() > 0 })

			began := time.Now()
			end(c, c.Leader())
			if took := time.Since(began); took > 20*time.Second {
				t.Errorf("the member needed %v to end", took)
			}
			bucket.Hang(false)
			awaitBackup(t, open(t, bucket.Location), revision)
		})
	}
}

func TestArchiver_DeletesOldBackups(t *testing.T) {
	testenv.Parallel(t)
	dir := t.TempDir()
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true, Flags: []string{"--backup-to=" + dir, "--backup-interval=1s", "--backup-keep=1"}})
	must(t, err)
	defer s.Close()
	a := open(t, dir)
	old := awaitBackup(t, a, 1)
	wait.For(t, "the first backup to be deleted", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		return !slices.Contains(all.Backups, old)
	})
}

// Manual backups postpone the scheduled one, which therefore may never be due.
func TestArchiver_DeletesOldBackupsAfterManualOnes(t *testing.T) {
	testenv.Parallel(t)
	a := open(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	member := newLeader(t, 100)
	backups := archiver.Backups{Archiver: archiver.New(archiver.Options{
		Archive: a, Interval: time.Hour, Check: 10 * time.Millisecond, Keep: archive.Retention{Count: 2, Interval: time.Hour},
		Log: slog.New(slog.DiscardHandler),
	})}
	running.Go(func() { backups.Run(ctx, member) })
	scheduled := awaitBackup(t, a, 100)
	for range 8 {
		time.Sleep(2 * time.Millisecond) // backups are named after their millisecond
		_, err := backups.Save(ctx)
		must(t, err)
	}
	wait.For(t, "the first and the last backups to remain", func() bool {
		all, err := a.List(ctx)
		must(t, err)
		return len(all.Backups) <= 4 && all.Backups[0].ID() == scheduled.ID() // the fourth if an hour has just begun
	})
}

// Otherwise, a full disk would stay full.
func TestArchiver_DeletesOldBackupsAlthoughSavingFails(t *testing.T) {
	bucket := s3server.New(t)
	a := open(t, bucket.Location)
	for i := range 3 {
		_, err := a.Save(t.Context(), archive.Backup{Time: time.Now().Add(time.Duration(i-10) * time.Hour), Revision: int64(i + 1)}, func(io.Writer) error { return nil })
		must(t, err)
	}
	bucket.Refuse("PUT")
	run(t, archiver.Options{Archive: a, Keep: archive.Retention{Count: 1}}, upgraded(t, 3))
	wait.For(t, "the old backups to be deleted", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		return len(all.Backups) == 1 && all.Backups[0].Revision == 3
	})
}

// buffer is a bytes.Buffer for several goroutines.
type buffer struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.Write(p)
}

func (b *buffer) contains(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(b.all.String(), text)
}

func TestArchiver_ContinuesOnceTheArchiveIsBack(t *testing.T) {
	testenv.Parallel(t)
	for name, refused := range map[string][]string{"gone": {"GET", "PUT"}, "full": {"PUT"}} {
		t.Run(name, func(t *testing.T) {
			bucket := s3server.New(t)
			bucket.Refuse(refused...)
			var log buffer
			s, err := kvorum.Start(t.Context(), kvorum.Config{
				Temporary: true,
				Flags:     []string{"--backup-to=" + bucket.Location, "--backup-interval=1s"}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
			})
			must(t, err)
			defer s.Close()
			revision := put(t, s.Client(), "key")
			wait.For(t, "a warning", func() bool { return log.contains("there is no recent backup") })

			bucket.Refuse()
			awaitBackup(t, open(t, bucket.Location), revision)
		})
	}
}
