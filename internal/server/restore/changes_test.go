package restore_test

import (
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// awaitSaved waits until the newest backup and its changes contain a revision.
func awaitSaved(t *testing.T, a *archive.Archive, revision int64) (all archive.Content) {
	t.Helper()
	wait.For(t, "the changes to be saved", func() bool {
		var err error
		all, err = a.List(t.Context())
		must(t, err)
		if all.Latest().Revision >= revision {
			return true
		}
		time.Sleep(50 * time.Millisecond) // with the race detector, polling without a pause occupies a processor
		return false
	})
	return all
}

// restored returns the keys and then the roles of a server that was restored from an archive.
func restored(t *testing.T, o restore.ArchiveOptions) (keys string, r restore.Restored) {
	t.Helper()
	o.DataDir = t.TempDir()
	r, err := restore.FromArchive(t.Context(), o)
	must(t, err)
	s, err := kvorum.Start(t.Context(), kvorum.Config{DataDir: o.DataDir})
	must(t, err)
	defer s.Close()
	all, err := s.Client().Get(t.Context(), "", clientv3.WithPrefix())
	must(t, err)
	for _, kv := range all.Kvs {
		keys += string(kv.Key)
	}
	roles, err := s.Client().RoleList(t.Context())
	must(t, err)
	return strings.Join(append([]string{keys}, roles.Roles...), " "), r
}

func TestFromArchive_RestoresAnyStateBetweenBackups(t *testing.T) {
	testenv.Full(t)
	bucket := s3server.New(t)
	s := start(t, kvorum.Config{Temporary: true, Flags: []string{"--backup-to=" + bucket.Location, "--backup-changes-interval=1s"}})
	a := archiveIn(t, bucket.Location)
	awaitSaved(t, a, 1)
	c := s.Client()
	lease, err := c.Grant(t.Context(), 1000)
	must(t, err)
	put(t, c, "a")
	_, err = c.Put(t.Context(), "b", "v", clientv3.WithLease(lease.ID))
	must(t, err)
	awaitSaved(t, a, put(t, c, "c"))
	before := time.Now()
	_, err = c.RoleAdd(t.Context(), "late")
	must(t, err)
	wait.For(t, "the role to be saved", func() bool {
		all, err := a.List(t.Context())
		must(t, err)
		return all.Latest().Time.After(before)
	})
	o := fromArchive(bucket.Location, "")
	if got, _ := restored(t, o); got != "abc late" {
		t.Errorf("the newest state has the keys and roles %q", got)
	}
	o.At = before
	if got, _ := restored(t, o); got != "abc" {
		t.Errorf("before the role: keys and roles %q", got)
	}

	deletion, err := c.Delete(t.Context(), "", clientv3.WithPrefix())
	must(t, err)
	all := awaitSaved(t, a, put(t, c, "d"))
	if len(all.Backups) != 1 {
		t.Errorf("made %d backups, want one and its changes", len(all.Backups))
	}

	o.At = time.Time{}
	if got, _ := restored(t, o); got != "d late" {
		t.Errorf("the newest state has the keys %q", got)
	}
	o.At = before
	if got, r := restored(t, o); got != "abc" || r.Revision != deletion.Header.Revision-1 {
		t.Errorf("before the deletion: keys %q, %+v", got, r)
	}
	o.At, o.Revision = time.Time{}, deletion.Header.Revision-2
	if got, r := restored(t, o); got != "ab" || r.Revision != o.Revision {
		t.Errorf("at revision %d: keys %q, %+v", o.Revision, got, r)
	}
	o.Revision = 1000
	o.DataDir = t.TempDir()
	if _, err := restore.FromArchive(t.Context(), o); err == nil {
		t.Error("a revision that does not exist was restored")
	}
}

func TestFromArchive_ChangesOfSeveralLeaders(t *testing.T) {
	testenv.Full(t)
	backups := t.TempDir()
	c := kvorumtest.Start(t, 3, "--backup-to="+backups, "--backup-changes-interval=1s")
	a := archiveIn(t, backups)
	awaitSaved(t, a, 1)
	awaitSaved(t, a, put(t, c.Client(), "a"))
	c.Kill(c.Leader())
	all := awaitSaved(t, a, put(t, c.Server(c.Leader()).Client(), "b"))
	if len(all.Backups) != 1 {
		t.Errorf("the second leader made a backup of its own: %+v", all)
	}
	if got, _ := restored(t, fromArchive(backups, "")); got != "ab" {
		t.Errorf("restored the keys %q", got)
	}
}

// While the bucket is down, the history is compacted.
func TestFromArchive_MissingChanges(t *testing.T) {
	testenv.Parallel(t)
	bucket := s3server.New(t)
	flags := []string{"--backup-to=" + bucket.Location, "--backup-changes-interval=1s"}
	first := start(t, kvorum.Config{Temporary: true, Flags: flags})
	a := archiveIn(t, bucket.Location)
	awaitSaved(t, a, put(t, first.Client(), "a"))
	bucket.Refuse("GET", "PUT")
	put(t, first.Client(), "b")
	revision := put(t, first.Client(), "c")
	_, err := first.Client().Compact(t.Context(), revision)
	must(t, err)
	bucket.Refuse()
	awaitSaved(t, a, revision)
	if got, _ := restored(t, fromArchive(bucket.Location, "")); got != "abc" {
		t.Errorf("restored the keys %q", got)
	}
}
