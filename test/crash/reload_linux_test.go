//go:build process

package crash

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestHangup_ReloadsConfiguration(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	var p *process
	reload := func(text, logged string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if p == nil {
			p = newSite(t).start(t, "--config-file="+file)
		} else if err := p.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "the log to contain "+logged, func() bool { return strings.Contains(p.Log.String(), logged) })
	}
	reload("quota-backend-bytes: 1GiB", "ready to serve")
	reload("quota-backend-bytes: lots", "the configuration is invalid: the server keeps the previous settings")
	reload("quota-backend-bytes: 3GiB", `"from":"1073741824","to":"3221225472"`)
	if !p.Running() {
		t.Error("the server has ended")
	}
}

// The signal is the same if the terminal of a server is closed.
func TestHangup_OfTheTerminalStopsServer(t *testing.T) {
	testenv.Full(t)
	user, program := terminal.Open(t)
	cmd := exec.Command(kvorum, newSite(t).flags()...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	server := launch.Start(t, cmd)
	program.Close()
	for lines := bufio.NewScanner(user); !strings.Contains(lines.Text(), "ready to serve"); {
		if !lines.Scan() {
			t.Fatal(lines.Err())
		}
	}
	user.Close()
	if code := server.ExitCode(t); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
