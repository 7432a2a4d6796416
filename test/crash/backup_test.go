//go:build process

package crash

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A cluster is lost with all its machines. One command on one of the new machines restores it
// from the bucket, and the others join.
func TestBackup_RebuildsACluster(t *testing.T) {
	testenv.Campaign(t)
	bucket := s3server.New(t)
	const keys = 50
	lost := newSite(t)
	p, c := lost.start(t, "--backup-to="+bucket.Location, "--backup-changes-interval=1s"), lost.client(t)
	p.ready(t, c)
	var revision int64
	for i := range keys {
		r, err := c.Put(t.Context(), "key"+strconv.Itoa(i), "v")
		if err != nil {
			t.Fatal(err)
		}
		revision = r.Header.Revision
	}
	wait.For(t, "the last change to be saved", func() bool {
		list := start(t, kvorum, "backup", "list", bucket.Location)
		return list.ExitCode(t) == 0 && strings.Contains(list.Log.String(), "revision "+strconv.FormatInt(revision, 10)+".")
	})
	p.Kill()

	first, second, third := newSite(t), newSite(t), newSite(t)
	if p := start(t, kvorum, "restore", bucket.Location, "--data-dir="+first.dir); p.ExitCode(t) != 0 {
		t.Fatalf("restore: %s", p.Log)
	}
	first.start(t, "--name=m1").ready(t, first.client(t))
	for i, s := range []site{second, third} {
		s.start(t, "--name=m"+strconv.Itoa(i+2), "--join="+first.peer).ready(t, s.client(t))
	}
	members, err := first.client(t).MemberList(t.Context())
	if err != nil || len(members.Members) != 3 {
		t.Fatalf("members %v, %v", members, err)
	}
	for _, s := range []site{first, second, third} {
		c := s.client(t)
		wait.For(t, "the last key", func() bool { // a new member may still be a learner
			r, err := c.Get(t.Context(), "key"+strconv.Itoa(keys-1))
			return err == nil && len(r.Kvs) == 1
		})
	}
}

// A restore onto a used data directory that is killed leaves either the old data, or the new
// ones, or a directory on which no server starts and with which the next restore continues. The
// old data are never lost.
func TestBackup_RestoreKilled(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	const keys = 100
	backups := t.TempDir()
	s := newSite(t)
	p, c := s.start(t), s.client(t)
	p.ready(t, c)
	for i := range keys {
		if _, err := c.Put(t.Context(), "key"+strconv.Itoa(i), strings.Repeat("v", 50_000)); err != nil {
			t.Fatal(err)
		}
	}
	if p := start(t, kvorum, "--endpoints="+s.addr, "backup", "now", backups); p.ExitCode(t) != 0 {
		t.Fatalf("backup: %s", p.Log)
	}
	if _, err := c.Put(t.Context(), "key-after-the-backup", "v"); err != nil {
		t.Fatal(err)
	}
	p.Kill()

	old := t.TempDir()
	copyOf := func() {
		t.Helper()
		if err := os.RemoveAll(s.dir); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(s.dir, os.DirFS(old)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.CopyFS(old, os.DirFS(s.dir)); err != nil {
		t.Fatal(err)
	}
	restore := func() *process { return start(t, kvorum, "restore", backups, "--data-dir="+s.dir) }
	began := time.Now()
	if p := restore(); p.ExitCode(t) != 0 {
		t.Fatalf("restore: %s", p.Log)
	}
	duration := time.Since(began)

	const kills = 5
	for i := range kills {
		copyOf()
		p := restore()
		time.Sleep(duration * time.Duration(i) / kills)
		p.Kill()
		if p := restore(); p.ExitCode(t) != 0 {
			t.Fatalf("restore after kill %d: %s", i, p.Log)
		}
		wantKeys(t, s, keys)

		kept, err := filepath.Glob(filepath.Join(s.dir, "replaced-*"))
		if err != nil || len(kept) == 0 {
			t.Fatalf("kill %d: the old data are lost: %v", i, err)
		}
		wantKeys(t, site{dir: kept[0], addr: s.addr, peer: s.peer}, keys+1)
	}
}
