package archive

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

// A pipe that nothing reads blocks whatever opens it, as a share does whose server is gone.
func TestDirectory_ThatHangs(t *testing.T) {
	dir := t.TempDir()
	b := Backup{Time: noon, Revision: 1}
	must(t, syscall.Mkfifo(filepath.Join(dir, b.name()+partSuffix), 0o600))
	a := open(t, Options{Location: dir})
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, errors.New("the member stops"))
	defer cancel()
	if _, err := a.Save(ctx, b, writes(noise(1000))); err == nil || !strings.Contains(err.Error(), "the member stops") {
		t.Errorf("canceled: %v", err)
	}
	a.store.(*directory).stallTimeout = 50 * time.Millisecond
	if _, err := a.Save(t.Context(), b, writes(noise(1000))); !errors.Is(err, errStalled) {
		t.Errorf("without progress: %v", err)
	}
}

const (
	squashedVariable = "TEST_SQUASHED"
	userVariable     = "TEST_SQUASHED_USER"
)

// TestDirectory_ThatRefusesRoot runs as a root without its special rights on files, as on a share of NFS.
func TestDirectory_ThatRefusesRoot(t *testing.T) {
	testenv.Full(t)
	const server, other = 12345, 12346
	if dir := os.Getenv(squashedVariable); dir != "" {
		if os.Getenv(userVariable) != "" {
			must(t, syscall.Setuid(other))
		}
		a := open(t, Options{Location: filepath.Join(dir, "backups")})
		all := list(t, a)
		if len(all) != 1 {
			t.Errorf("listed: %v", all)
		}
		for _, b := range all {
			must(t, a.Check(t.Context(), b))
		}
		save(t, a, noon, 2, []byte("content"))
		must(t, a.Delete(t.Context(), Backup{Time: noon, Revision: 1}))
		return
	}
	setpriv, err := exec.LookPath("setpriv")
	if os.Geteuid() != 0 || err != nil {
		testenv.Missing(t, "needs root and setpriv")
	}
	dir := t.TempDir()
	must(t, os.Chmod(filepath.Dir(dir), 0o755))
	must(t, os.Chmod(dir, 0o700))
	must(t, os.Chown(dir, server, server))
	save(t, open(t, Options{Location: filepath.Join(dir, "backups")}), noon, 1, []byte("content"))
	const rights = "-chown,-dac_override,-dac_read_search,-fowner"
	cmd := exec.CommandContext(t.Context(), setpriv, "--inh-caps="+rights, "--bounding-set="+rights, os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), squashedVariable+"="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	all, err := os.ReadDir(filepath.Join(dir, "backups"))
	must(t, err)
	if len(all) != 2 {
		t.Errorf("left: %v", all)
	}
	for _, f := range all {
		info, err := f.Info()
		must(t, err)
		if owner := info.Sys().(*syscall.Stat_t).Uid; owner != server {
			t.Errorf("%s belongs to %d", f.Name(), owner)
		}
	}

	// A server with another number can only say so.
	cmd = exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), squashedVariable+"="+dir, userVariable+"=1")
	if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), "is owned by UID 12345, but this process runs as UID 12346") {
		t.Errorf("another user gets: %s", out)
	}
}

func TestCheckMounts(t *testing.T) {
	const table = `# comment /mnt/comment nfs
nas:/backups /mnt/back\040ups nfs defaults 0 0
UUID=1 / ext4 defaults 0 1
UUID=2 none swap sw 0 0
nas:/b /mnt/present nfs4 defaults 0 0
`
	const mounted = "/dev/vda / ext4 rw 0 0\nnas:/b /mnt/present nfs4 rw 0 0\n"
	for path, want := range map[string]bool{
		"/mnt/back ups": false, "/mnt/back ups/cluster": false, "/mnt/back upsala": true, "/mnt/present/x": true, "/srv": true, "/mnt/comment": true,
	} {
		if err := checkMounts(path, table, mounted); (err == nil) != want {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestCheckMounts_FollowsLinks(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.MkdirAll(dir+"/var/mnt/backups", 0o700))
	must(t, os.Symlink("var/mnt", dir+"/mnt"))
	must(t, os.Symlink(dir+"/mnt/backups/not-created", dir+"/cluster"))
	line := func(point string) string { return "nas:/b " + dir + point + " nfs defaults 0 0\n" }
	for _, point := range []string{"/mnt/backups", "/var/mnt/backups"} {
		for _, path := range []string{"/mnt/backups", "/var/mnt/backups/new/dir", "/cluster"} {
			if err := checkMounts(dir+path, line(point), line("/var/mnt/backups")); err != nil {
				t.Errorf("%s on the mounted %s: %v", path, point, err)
			}
			if checkMounts(dir+path, line(point), "") == nil {
				t.Errorf("%s is accepted although %s is not mounted", path, point)
			}
		}
	}
}

func TestArchive_PermissionIsNoDamage(t *testing.T) {
	dir := t.TempDir()
	a := open(t, Options{Location: dir})
	b := save(t, a, noon, 1, []byte("content"))
	must(t, os.Remove(filepath.Join(dir, b.name())))
	if err := a.Check(t.Context(), b); !errors.Is(err, ErrUnreadable) || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file that cannot be read: %v", err)
	}
	must(t, os.WriteFile(filepath.Join(dir, b.name()), []byte("other"), 0o600))
	if err := a.Check(t.Context(), b); err == nil || errors.Is(err, ErrUnreadable) {
		t.Errorf("a damaged file: %v", err)
	}
}
