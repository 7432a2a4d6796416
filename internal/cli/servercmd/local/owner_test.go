package local

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// The service of the packages has a user of its own, and restores are typed by root.
func TestKeepOwner(t *testing.T) {
	testenv.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can give files to others")
	}
	const server = 12345
	parent := t.TempDir()
	if err := os.Chown(parent, server, server); err != nil {
		t.Fatal(err)
	}
	outside := filepath.Join(t.TempDir(), "outside")
	if err := os.WriteFile(outside, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(parent, "m1")
	write := func() error {
		if err := os.MkdirAll(filepath.Join(dir, "wal"), 0o700); err != nil {
			return err
		}
		if err := os.Symlink(outside, filepath.Join(dir, "link")); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(dir, "wal", "1"), nil, 0o600)
	}
	if err := KeepOwner(dir, write); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{dir: server, filepath.Join(dir, "wal", "1"): server, outside: 0} {
		if uid, gid, err := OwnerOf(name); uid != want || gid != want || err != nil {
			t.Errorf("%s belongs to %d:%d, %v, want %d", name, uid, gid, err, want)
		}
	}
}
