package syncdir

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/syncdir/render"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestJob_DoesNotRestoreFileThatItsCommandRemoves(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("t", []byte("text"), 0o600))
	s := &syncer{cmd: &cobra.Command{}}
	s.cmd.SetErr(io.Discard)
	s.shell = &shell{output: io.Discard, logf: s.logf}
	defer s.shell.close()
	j := &job{outputs: []output{&file{name: filepath.Join("out", "new"), template: render.Template{File: "t"}}}}
	update := func(reload string) {
		j.reload = reload
		must(t, j.update(t.Context(), s, new(subscriber.Snapshot)))
		j.attempted = true
	}
	want := func(when string, restore bool) {
		t.Helper()
		j.repair.next = time.Time{}
		if got := j.needsRepair(s.logf); got != restore {
			t.Fatalf("%s: needsRepair returns %v", when, got)
		}
	}
	update("mv out/new out/conf")
	want("after the command has moved the file", false)

	update("true")
	must(t, os.Remove("out/new"))
	want("after a deletion", true)
	update("true")
	must(t, os.Remove("out/new"))
	want("after the restored file was deleted at once", false)
}
