//go:build process && unix

package locks

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// startWithoutReader starts a command whose outputs lead to a pipe that has lost its reader.
func startWithoutReader(s cluster.User, line string, args ...string) *launch.Child {
	r, w, err := os.Pipe()
	if err != nil {
		s.T().Fatal(err)
	}
	r.Close()
	defer w.Close()
	cmd := s.Command(line, args...)
	cmd.Stdout, cmd.Stderr = w, w
	return launch.Start(s.T(), cmd)
}

func TestCommands_DoNotBlameTheirWorkForAClosedOutput(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	wantExit := func(code int, line string, args ...string) {
		t.Helper()
		if got := startWithoutReader(s, line, args...).ExitCode(t); got != code {
			t.Errorf("%s exits with %d, want %d", line, got, code)
		}
	}

	s.Run("enqueue q job --attempts 1")
	wantExit(1, "work q -- cat")
	s.Start("work q --drain -- sh -c", "echo $KVORUM_JOB_ATTEMPT").Ends(0, "^1\n$")
	s.Run("enqueue q job")
	wantExit(0, "work q --drain -- true")

	const bySignal = -1 // lock ends with its child, as in any pipeline
	wantExit(bySignal, "lock a -- echo held")
	s.Run("lock a --wait 0 -- true")

	// An agent exits with the code of its command, whether or not it has logged a line by then.
	wantExit(255, "register web 127.0.0.1:80 -- echo serving")
	wantExit(3, "register web 127.0.0.1:80 -- sh -c", "exit 3")
	wantExit(3, "register job -- sh -c", "sleep 0.5; exit 3")

	s.Run("put /c/a 1")
	dir := t.TempDir()
	reloaded := filepath.Join(dir, "reloaded")
	startWithoutReader(s, "sync /c/", filepath.Join(dir, "files"), "--exec", "echo reloading && touch "+reloaded)
	wait.For(t, "the reload", func() bool {
		_, err := os.Stat(reloaded)
		return err == nil
	})
}
