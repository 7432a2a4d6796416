package server

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A slow copy lists all files, and copies them only after the member has written so much that its log and its table
// no longer need them.
func TestCopyGuard_KeepsListedFiles(t *testing.T) {
	testenv.Full(t)
	dir, copied := t.TempDir(), t.TempDir()
	r := runAs(t, "etcd", dir, "--snapshot-count=10", "--snapshot-catchup-entries=1", "--unsafe-no-fsync")
	c, err := clientv3.New(clientv3.Config{Endpoints: r.Settings.ListenClientURLs.Strings(), Logger: zap.NewNop()})
	must(t, err)
	defer c.Close()
	write := func(megabytes int, meanwhile func()) (revision int64) {
		value := make([]byte, 1<<20)
		for i := range megabytes {
			rand.Read(value)
			put, err := c.Put(t.Context(), fmt.Sprint("key", i%3), string(value))
			must(t, err)
			revision = put.Header.Revision
			meanwhile()
		}
		return revision
	}
	list := func() (names []string) {
		must(t, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				names = append(names, name)
			}
			return err
		}))
		return names
	}
	acknowledged := write(50, func() {})
	listed := list()

	// On a busy machine, the writes may take longer than one hold.
	extend := func() { _, _ = os.ReadDir(r.dir.Path) }
	_, err = c.Compact(t.Context(), write(20, extend), clientv3.WithCompactPhysical())
	must(t, err)
	extend()
	_, err = c.Defragment(t.Context(), c.Endpoints()[0])
	must(t, err)
	for _, name := range listed {
		extend()
		content, err := os.ReadFile(name)
		must(t, err)
		to := filepath.Join(copied, name[len(dir):])
		must(t, os.MkdirAll(filepath.Dir(to), 0o700))
		must(t, os.WriteFile(to, content, 0o600))
	}
	if got := restore.Examine([]string{copied})[0]; got.Err != nil || got.Holes || got.Revision < acknowledged {
		t.Errorf("the copy has revision %d, want at least %d: %v, %q, %v", got.Revision, acknowledged, got.Err, got.Missing, got.Damage)
	}

	r.copies.holds()
	r.copies.mu.Lock()
	r.copies.mu.until = time.Now()
	r.copies.mu.Unlock()
	for _, kind := range []string{".sst", ".wal"} {
		first := listed[slices.IndexFunc(listed, func(name string) bool { return filepath.Ext(name) == kind })]
		wait.For(t, "the deletion of "+first, func() bool {
			_, _ = c.Put(t.Context(), "key", "") // the log is released after a flush
			return !exists(first)
		})
	}
}
