//go:build process

package coord

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/test/wait"
)

// startWithoutReader starts a command whose outputs lead to a pipe that has lost its reader.
func (s site) startWithoutReader(line string, args ...string) *launch.Child {
	r, w, err := os.Pipe()
	if err != nil {
		s.t.Fatal(err)
	}
	r.Close()
	defer w.Close()
	cmd := s.command(line, args...)
	cmd.Stdout, cmd.Stderr = w, w
	return launch.Start(s.t, cmd)
}

func TestCommands_DoNotBlameTheirWorkForAClosedOutput(t *testing.T) {
	testenv.Full(t)
	s, _ := start(t)
	wantExit := func(code int, line string, args ...string) {
		t.Helper()
		if got := s.startWithoutReader(line, args...).ExitCode(t); got != code {
			t.Errorf("%s exits with %d, want %d", line, got, code)
		}
	}

	s.run("kvorum enqueue q job --attempts 1")
	wantExit(1, "kvorum work q -- cat")
	s.start("kvorum work q --drain -- sh -c", "echo $KVORUM_JOB_ATTEMPT").ends(0, "^1\n$")
	s.run("kvorum enqueue q job")
	wantExit(0, "kvorum work q --drain -- true")

	const bySignal = -1 // lock ends with its child, as in any pipeline
	wantExit(bySignal, "kvorum lock a -- echo held")
	s.run("kvorum lock a --wait 0 -- true")

	// An agent exits with the code of its command, whether or not it has logged a line by then.
	wantExit(255, "kvorum register web 127.0.0.1:80 -- echo serving")
	wantExit(3, "kvorum register web 127.0.0.1:80 -- sh -c", "exit 3")
	wantExit(3, "kvorum register job -- sh -c", "sleep 0.5; exit 3")

	s.run("kvorum put /c/a 1")
	dir := t.TempDir()
	reloaded := filepath.Join(dir, "reloaded")
	s.startWithoutReader("kvorum sync /c/", filepath.Join(dir, "files"), "--exec", "echo reloading && touch "+reloaded)
	wait.For(t, "the reload", func() bool {
		_, err := os.Stat(reloaded)
		return err == nil
	})
}
