package syncdir

import (
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

// runOnce updates the files of a new sync, as its process would.
func runOnce(t *testing.T, o options, args ...string) error {
	s := &syncer{cmd: &cobra.Command{}, options: o}
	s.cmd.SetErr(io.Discard)
	s.shell = &shell{output: io.Discard, logf: s.logf}
	defer s.shell.close()
	must(t, s.configure(append([]string{"/c/"}, args...)))
	return s.jobs[0].update(t.Context(), s, &subscriber.Snapshot{Keys: map[string][]byte{"/c/a": []byte("1")}})
}

func TestReload_IsRepeatedUntilItSucceedsAndRemovesNoFile(t *testing.T) {
	for name, tt := range map[string]struct {
		templates, args []string
		formerMark      string
	}{
		"directory": {nil, []string{"out"}, "out/.kvorum-run"},
		"template":  {[]string{"t:out/conf"}, nil, "out/.conf.kvorum-run"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := unix.Setxattr(".", "user.probe", []byte("1"), 0); err != nil {
				t.Skipf("the file system has no attributes: %v", err)
			}
			must(t, os.WriteFile("t", []byte("text"), 0o600))
			run := func(reload string) error {
				return runOnce(t, options{reload: reload, templates: tt.templates}, tt.args...)
			}
			if run("false") == nil {
				t.Fatal("the reload has not failed")
			}
			must(t, run("find out >listed"))
			listed, err := os.ReadFile("listed")
			must(t, err)
			for file := range strings.FieldsSeq(string(listed)) { // as a service does that the command has only signaled
				_, err := os.Stat(file)
				must(t, err)
			}
			must(t, run("false")) // no reload is due

			must(t, os.WriteFile(tt.formerMark, nil, 0o600))
			if run("false") == nil {
				t.Error("the mark of an earlier version is ignored")
			}
			must(t, run("true"))
			must(t, run("false"))
		})
	}
}

func TestMark_IsAFileWithoutTheAttribute(t *testing.T) {
	m := mark{dir: t.TempDir(), of: strings.Repeat("n", 242)} // too long only for an attribute
	must(t, m.set())
	if _, err := os.Stat(m.file()); err != nil || !m.exists() {
		t.Errorf("the mark does not exist: %v", err)
	}
	must(t, m.remove())
	if m.exists() {
		t.Error("the mark remains")
	}
}

// Two processes may render files into one directory, and react to the same change.
func TestMark_ExistsWhileAnotherOneChanges(t *testing.T) {
	dir := t.TempDir()
	m, other := mark{dir: dir, of: "a"}, mark{dir: dir, of: "b"}
	must(t, m.set())
	var done atomic.Bool
	var changing sync.WaitGroup
	defer changing.Wait()
	defer done.Store(true)
	changing.Go(func() {
		for !done.Load() { // the file system may have no attributes
			_ = unix.Setxattr(dir, other.attribute(), []byte("1"), 0)
			_ = unix.Removexattr(dir, other.attribute())
		}
	})
	for range 2000 {
		if !m.exists() {
			t.Fatal("the mark is not found, so the reload would be skipped")
		}
	}
}
