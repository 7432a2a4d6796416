package restore_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

var noon = time.Date(2026, 12, 22, 12, 0, 0, 0, time.UTC)

// addBackup saves a snapshot of a server in an archive.
func addBackup(t *testing.T, a *archive.Archive, c *clientv3.Client, at time.Time, revision int64) {
	t.Helper()
	_, err := a.Save(t.Context(), archive.Backup{Time: at, Revision: revision}, func(to io.Writer) error {
		r, err := c.Snapshot(t.Context())
		if err != nil {
			return err
		}
		_, err = io.Copy(to, r)
		return err
	})
	must(t, err)
}

// addPieces is addBackup in pieces.
func addPieces(t *testing.T, a *archive.Archive, c *clientv3.Client, at time.Time, revision int64) {
	t.Helper()
	r, err := c.Snapshot(t.Context())
	must(t, err)
	content, err := io.ReadAll(r)
	must(t, err)
	f, err := etcdfile.Open(bytes.NewReader(content), int64(len(content)))
	must(t, err)
	file, err := etcdfile.CopyOf(f)
	must(t, err)
	_, err = a.SavePieces(t.Context(), archive.Backup{Time: at, Revision: revision}, file)
	must(t, err)
}

func archiveIn(t *testing.T, dir string) *archive.Archive {
	t.Helper()
	a, err := archive.Open(archive.Options{Location: dir})
	must(t, err)
	return a
}

func fromArchive(backups, dataDir string) restore.ArchiveOptions {
	return restore.ArchiveOptions{From: archive.Options{Location: backups}, DataDir: dataDir, BumpRevision: 3, Progress: func(string, int64, int64) {}}
}

func TestFromArchive_ReplacesTheDataOfACluster(t *testing.T) {
	dir, backups := t.TempDir(), t.TempDir()
	s, err := kvorum.Start(t.Context(), kvorum.Config{DataDir: dir})
	must(t, err)
	a := archiveIn(t, backups)
	addBackup(t, a, s.Client(), noon, put(t, s.Client(), "a"))
	addPieces(t, a, s.Client(), noon.Add(time.Hour), put(t, s.Client(), "b"))
	last := put(t, s.Client(), "c")

	o := fromArchive(backups, dir)
	if _, err := restore.FromArchive(t.Context(), o); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("while the server runs: %v", err)
	}
	must(t, s.Close())

	for _, c := range []struct {
		at   time.Time
		want string
	}{{time.Time{}, "a b"}, {noon.Add(59 * time.Minute), "a"}} {
		o.At = c.at
		r, err := restore.FromArchive(t.Context(), o)
		must(t, err)
		if _, err := os.Stat(filepath.Join(r.Kept, "identity.json")); err != nil {
			t.Errorf("the old data are lost: %v", err)
		}
		s, err = kvorum.Start(t.Context(), kvorum.Config{DataDir: dir})
		must(t, err)
		all, err := s.Client().Get(t.Context(), "", clientv3.WithPrefix())
		must(t, err)
		var got []string
		for _, kv := range all.Kvs {
			got = append(got, string(kv.Key))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("restored %v, want %s", got, c.want)
		}
		if want := last - 1 + int64(o.BumpRevision); all.Header.Revision != want { // last was not saved
			t.Errorf("the revision is %d, want %d", all.Header.Revision, want)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		w := <-s.Client().Watch(ctx, "c", clientv3.WithRev(last+1))
		cancel()
		if !errors.Is(w.Err(), rpctypes.ErrCompacted) {
			t.Errorf("a watch of the old cluster goes on: %+v", w)
		}
		must(t, s.Close())
	}
}

func TestFromArchive_RefusesDamageAndChangesNothing(t *testing.T) {
	dir, backups := t.TempDir(), t.TempDir()
	s, err := kvorum.Start(t.Context(), kvorum.Config{DataDir: dir})
	must(t, err)
	a := archiveIn(t, backups)
	put(t, s.Client(), "a")
	addBackup(t, a, s.Client(), noon, put(t, s.Client(), "a"))
	must(t, s.Close())

	o := fromArchive(backups, dir)
	o.At = noon.Add(-time.Minute)
	if _, err := restore.FromArchive(t.Context(), o); err == nil || !strings.Contains(err.Error(), "the oldest backup was taken at") {
		t.Errorf("before the first backup: %v", err)
	}

	files, err := filepath.Glob(filepath.Join(backups, "*.zst"))
	must(t, err)
	b, err := os.ReadFile(files[0])
	must(t, err)
	b[len(b)/2]++
	must(t, os.WriteFile(files[0], b, 0o600))
	o.At = time.Time{}
	if _, err := restore.FromArchive(t.Context(), o); err == nil || !strings.Contains(err.Error(), "does not match its checksum") {
		t.Errorf("a damaged backup: %v", err)
	}
	if r, err := start(t, kvorum.Config{DataDir: dir}).Client().Get(t.Context(), "a"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("the old data: %v, %v", r, err)
	}
}

func TestRestoredDirectory_HasTheCAOnceItIsComplete(t *testing.T) {
	dir, backups, recovered := t.TempDir(), t.TempDir(), t.TempDir()
	s, err := kvorum.Start(t.Context(), kvorum.Config{DataDir: dir})
	must(t, err)
	addBackup(t, archiveIn(t, backups), s.Client(), noon, put(t, s.Client(), "a"))
	must(t, s.Close())
	ca, err := certificate.CreateAuthority(certificate.Dir(dir), noon)
	must(t, err)

	must(t, restore.Recover(t.Context(), restore.RecoverOptions{From: dir, DataDir: recovered, Progress: func(string, int64, int64) {}}))
	_, _, err = bootstrap.SetAside(dir) // an interrupted restore
	must(t, err)
	_, err = restore.FromArchive(t.Context(), fromArchive(backups, dir))
	must(t, err)
	for _, result := range []string{dir, recovered} {
		if kept, err := certificate.OpenAuthority(certificate.Dir(result)); err != nil || !kept.Same(ca) {
			t.Errorf("%s has lost the CA: %v", result, err)
		}
	}
}
