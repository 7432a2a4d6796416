package durable

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/testenv"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// aclFor returns an ACL for the mode 0640 that also lets a user read, in the kernel's encoding.
func aclFor(uid int) []byte {
	acl := binary.LittleEndian.AppendUint32(nil, 2)
	for _, e := range [][3]int{{1, 6, -1}, {2, 4, uid}, {4, 4, -1}, {0x10, 4, -1}, {0x20, 0, -1}} {
		acl = binary.LittleEndian.AppendUint16(acl, uint16(e[0]))
		acl = binary.LittleEndian.AppendUint16(acl, uint16(e[1]))
		acl = binary.LittleEndian.AppendUint32(acl, uint32(e[2]))
	}
	return acl
}

func describe(t *testing.T, name string) string {
	t.Helper()
	info, err := os.Lstat(name)
	must(t, err)
	return fmt.Sprint(info.Mode(), *readMetadata(name, info))
}

func wantContent(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(name); string(got) != want || err != nil {
		t.Errorf("%s contains %q, %v; want %q", name, got, err, want)
	}
}

// replace writes "new" to a file, and checks that the warnings end with want.
func replace(t *testing.T, r Replacer, name, want string) {
	t.Helper()
	warnings := ""
	r.Warn = func(text string) { warnings += text }
	if err := r.WriteFile(name, Bytes([]byte("new"))); err != nil {
		t.Error(err)
	}
	if !strings.HasSuffix(warnings, want) || want == "" && warnings != "" {
		t.Errorf("%s: the warnings are %q, want %q", name, warnings, want)
	}
	wantContent(t, name, "new")
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(name), ".kvorum*")); len(left) > 0 {
		t.Errorf("temporary files remain: %v", left)
	}
}

func TestReplacer_KeepsAttributes(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("acl", nil, 0o600), os.WriteFile("plain", nil, 0o640), os.WriteFile("special", nil, 0o600),
		os.Chmod("special", 0o750|fs.ModeSetuid|fs.ModeSticky))
	err := errors.Join(unix.Setxattr("acl", "user.note", []byte("x"), 0), unix.Setxattr("acl", "user.empty", nil, 0),
		unix.Setxattr("acl", aclAttribute, aclFor(os.Getuid()), 0))
	if errors.Is(err, unix.ENOTSUP) {
		t.Skip("the file system has no ACLs or extended attributes")
	}
	must(t, err, os.Chmod("acl", 0o440), unix.Setxattr(".", "system.posix_acl_default", aclFor(os.Getuid()), 0))
	for _, name := range []string{"acl", "plain", "special"} {
		before := describe(t, name)
		replace(t, Replacer{}, name, "")
		if after := describe(t, name); after != before {
			t.Errorf("%s had %s, and has %s", name, before, after)
		}
	}
	replace(t, Replacer{Mode: 0o600}, "acl", "")
	if got := describe(t, "acl"); !strings.Contains(got, "-rw-------") || !strings.Contains(got, aclAttribute) {
		t.Errorf("with another mode, the file has %s", got)
	}
}

func TestReplacer_Links(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.MkdirAll("a/b", 0o755), os.WriteFile("file", []byte("old"), 0o600), os.Link("file", "hard"),
		os.Symlink("file", "link"), os.Symlink("a/b", "dir"), os.Symlink("../missing", "a/b/dangling"),
		os.Symlink("no/directory", "broken"))
	replace(t, Replacer{}, "link", "file was replaced by a new file: its other hard links keep the old content.")
	wantContent(t, "file", "new")
	wantContent(t, "hard", "old")
	replace(t, Replacer{}, "dir/dangling", "")
	wantContent(t, "a/missing", "new")
	replace(t, Replacer{}, "dir/../beside", "")
	wantContent(t, "a/beside", "new")
	replace(t, Replacer{}, "broken", "broken was a symbolic link, and is now a regular file.")
}

// onOwnThread runs do on a thread that ends afterwards, so that do may change the thread's user and mounts.
func onOwnThread(do func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		do()
	}()
	<-done
}

func TestReplacer_Owners(t *testing.T) {
	testenv.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	t.Chdir(t.TempDir())
	must(t, os.Chmod(".", 0o777))
	for name, owner := range map[string][2]int{"root": {7, 8}, "member": {1500, 33}, "foreign": {7, 8}} {
		must(t, os.WriteFile(name, nil, 0o640), os.Chown(name, owner[0], owner[1]))
	}
	before := describe(t, "root") + describe(t, "member")
	replace(t, Replacer{}, "root", "")
	onOwnThread(func() {
		groups := []int{33}
		if err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(1500), unix.Setfsuid(1500)); err != nil {
			t.Error(err)
			return
		}
		replace(t, Replacer{}, "member", "")
		replace(t, Replacer{}, "foreign", "its owner is 1500 instead of 7; its group is 1500 instead of 8.")
		if err := (Replacer{UID: new(7)}).WriteFile("member", Bytes(nil)); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("an owner that cannot be set returns %v", err)
		}
	})
	if after := describe(t, "root") + describe(t, "member"); after != before {
		t.Errorf("the files had %s, and have %s", before, after)
	}
}

func TestReplacer_OverwritesMountPoint(t *testing.T) {
	testenv.Full(t)
	dir := t.TempDir()
	source, target := dir+"/source", dir+"/target"
	must(t, os.WriteFile(source, []byte("old and longer"), 0o644), os.WriteFile(target, nil, 0o644))
	var err error
	onOwnThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNS); err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if err == nil {
			err = unix.Mount(source, target, "", unix.MS_BIND, "")
		}
		if err == nil {
			replace(t, Replacer{Mode: 0o600}, target, "")
			err = unix.Unmount(target, 0)
		}
	})
	if errors.Is(err, syscall.EPERM) {
		t.Skip("needs permission to mount")
	}
	must(t, err)
	if !(Replacer{Mode: 0o600}).Holds(source, []byte("new")) {
		t.Errorf("the mounted file has %s", describe(t, source))
	}
}
