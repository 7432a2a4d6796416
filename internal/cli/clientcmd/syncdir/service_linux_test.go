package syncdir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

// serviceID is the user and group of a service.
const serviceID = 1

// notes are the hidden files that a service may see. None has the value of a key.
var notes = []string{".kvorum.yaml", ".kvorum-release", ".kvorum-deleted", ".kvorum-run", ".conf.kvorum-run"}

// A service reads all files below a directory again and again, in real time. If root runs the test, it has its own user.
type service struct {
	dir     string
	reading sync.Mutex // held during each walk
}

func startService(t *testing.T) *service {
	s, stop := &service{dir: t.TempDir()}, make(chan struct{})
	must(t, errors.Join(os.Chmod(s.dir, 0o755), os.Chmod(filepath.Dir(s.dir), 0o755)))
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Microsecond):
			}
			if err := s.read(true); err != nil {
				t.Errorf("while sync was running: %v", err)
				return
			}
		}
	})
	t.Cleanup(func() {
		close(stop)
		running.Wait()
	})
	return s
}

// read walks the tree once. Only while sync is writing may it find temporary files, or lose a path that it has listed.
func (s *service) read(isWriting bool) error {
	s.reading.Lock()
	defer s.reading.Unlock()
	if os.Getuid() == 0 { // these IDs belong to the thread
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		_, _ = unix.Setfsgid(serviceID), unix.Setfsuid(serviceID)
		defer func() { _, _ = unix.Setfsuid(0), unix.Setfsgid(0) }()
	}
	return filepath.WalkDir(s.dir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			_, err = os.ReadFile(name)
		}
		base := filepath.Base(name)
		isTemporary := strings.HasPrefix(base, ".kvorum-staged-") || strings.HasPrefix(base, ".kvorum-new-")
		switch {
		case base[0] == '.' && !slices.Contains(notes, base) && !(isWriting && isTemporary):
			return fmt.Errorf("the service sees %s", name)
		case isWriting && !errors.Is(err, fs.ErrPermission):
			return nil
		}
		return err
	})
}

func TestSync_OwnerGetsOnlyTheTargetAndCanReadAllOfIt(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	dir := t.TempDir()
	must(t, errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)))
	t.Chdir(dir)
	defer syscall.Umask(syscall.Umask(0o077))
	must(t, os.WriteFile("t", []byte("text"), 0o600))
	o := options{owner: "1:2", reload: "true", templates: []string{"t:conf/d/file", "t:etc/shop/rendered/file"}}
	sy := &syncer{cmd: &cobra.Command{}, options: o}
	sy.cmd.SetErr(io.Discard)
	sy.shell = &shell{output: io.Discard, logf: sy.logf}
	defer sy.shell.close()
	must(t, sy.configure([]string{"/c/", "etc/shop"}))
	must(t, sy.jobs[0].writeAll(t.Context(), sy, &subscriber.Snapshot{Keys: map[string][]byte{"/c/d/e/x": nil}}))
	const given, searchable = "1:2 700", "0:0 711"
	for dir, want := range map[string]string{
		"etc": searchable, "conf": searchable, "conf/d": searchable,
		"etc/shop": given, "etc/shop/d": given, "etc/shop/d/e": given, "etc/shop/rendered": given,
	} {
		var stat syscall.Stat_t
		must(t, syscall.Stat(dir, &stat))
		if got := fmt.Sprintf("%d:%d %o", stat.Uid, stat.Gid, stat.Mode&0o777); got != want {
			t.Errorf("%s has %s, want %s", dir, got, want)
		}
	}
	must(t, (&service{dir: dir + "/etc/shop"}).read(false)) // as at the reload, which has not run yet
}
