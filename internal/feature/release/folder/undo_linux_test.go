package folder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/testenv"
)

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// twoVolumes returns a directory in memory, and one on a disk.
func twoVolumes(t *testing.T) (memory, disk string) {
	memory, errMemory := os.MkdirTemp("/dev/shm", "")
	disk, errDisk := os.MkdirTemp("/var/tmp", "")
	t.Cleanup(func() { succeed(t, os.RemoveAll(memory), os.RemoveAll(disk)) })
	if err := errors.Join(errMemory, errDisk); err != nil || durable.VolumeOf(memory).Protection <= durable.VolumeOf(disk).Protection {
		testenv.Missing(t, "/dev/shm in memory and /var/tmp on a disk: %v", err)
	}
	return memory, disk
}

// mountMemory mounts a tmpfs for the rest of the test.
func mountMemory(t *testing.T, dir string) {
	testenv.Full(t)
	succeed(t, os.MkdirAll(dir, 0o755))
	if err := unix.Mount("none", dir, "tmpfs", 0, "mode=755"); err != nil {
		t.Skipf("mounting needs root: %v", err)
	}
	t.Cleanup(func() { succeed(t, unix.Unmount(dir, unix.MNT_DETACH)) })
}

func wantNoSecret(t *testing.T, dir string) {
	t.Helper()
	succeed(t, filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error {
		if text, _ := os.ReadFile(name); strings.Contains(string(text), "secret") || strings.Contains(string(text), "c2VjcmV0") {
			t.Errorf("%s contains the secret", name)
		}
		return err
	}))
}

func TestVault_KeepsOriginalsAsProtectedAsTheirTarget(t *testing.T) {
	for name, tt := range map[string]struct {
		mount       string // below a directory on the disk
		isLinked    bool   // files return as themselves
		outlastsEnd bool   // of the process
	}{
		"a directory in memory": {"", true, true},
		"a whole file system":   {"etc", false, true},
		"a subdirectory":        {"etc/m", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			memory, disk := twoVolumes(t)
			dir := memory + "/etc"
			if tt.mount != "" {
				dir = disk + "/etc"
				mountMemory(t, filepath.Join(disk, tt.mount))
			}
			newVault := func() *Vault {
				return &Vault{Dirs: []string{disk + "/state"}, InMemory: memory + "/spare", Trees: []string{dir}}
			}
			u := newVault().Directory(durable.Replacer{}, dir)
			_, err := Write(dir, folderOf(values{"m/key": "secret", "d/x": "1"}), nil)
			file, errFile := os.Open(dir + "/m/key") // an open file keeps its inode from being reused
			watched, errDir := os.Open(dir + "/d")
			succeed(t, err, errFile, errDir)
			defer file.Close()
			defer watched.Close()
			_, err = WriteWith(WriteOptions{Trial: undoTrial, Undo: u}, dir, folderOf(values{"m/key": "new"}), nil)
			succeed(t, err, os.MkdirAll(disk+"/state", 0o700))
			wantNoSecret(t, disk)
			if _, err := os.Lstat(dir + "/d"); err == nil {
				t.Error("the candidate has a deleted directory")
			}

			if tt.outlastsEnd {
				u = newVault().Directory(durable.Replacer{}, dir)
			}
			_, err = u.Restore()
			text, errRead := os.ReadFile(dir + "/m/key")
			succeed(t, err, errRead)
			isSame := func(f *os.File) bool {
				before, errBefore := f.Stat()
				now, errNow := os.Stat(f.Name())
				succeed(t, errBefore, errNow)
				return os.SameFile(before, now)
			}
			entries, _ := os.ReadDir(dir)
			if string(text) != "secret" || !isSame(watched) || isSame(file) != tt.isLinked || len(entries) != 3 || len(u.vault.find(u)) > 0 {
				t.Errorf("got %q in %v; same directory: %t, same file: %t", text, entries, isSame(watched), isSame(file))
			}
		})
	}
}

func TestUndo_LeavesAloneWhatTheCandidateHasNotChanged(t *testing.T) {
	for _, v := range []*Vault{{Dirs: []string{t.TempDir()}}, {}} {
		dir, old := t.TempDir(), time.Unix(1e9, 0)
		_, err := Write(dir, folderOf(values{"d/x": "1"}), nil)
		succeed(t, err, os.Chtimes(dir+"/d/x", old, old))
		u := v.Directory(durable.Replacer{}, dir)
		succeed(t, u.locked(func(root *os.Root) error { // as if the replacement had failed
			j, err := u.begin(root, undoTrial)
			defer j.close()
			return errors.Join(err, j.save([]string{"d", "d/x"}))
		}), os.Chmod(dir+"/d", 0o750))
		_, err = u.Restore()
		file, errFile := os.Stat(dir + "/d/x")
		parent, errParent := os.Stat(dir + "/d")
		succeed(t, err, errFile, errParent)
		if !file.ModTime().Equal(old) || parent.Mode().Perm() != 0o750 {
			t.Errorf("with %q, the file has the time %v, and its directory the mode %v", v.Dirs, file.ModTime(), parent.Mode())
		}
	}
}
