//go:build process

package dev

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// Only root has a default data directory that needs no variables.
func TestProcess_RunsWithoutRoot(t *testing.T) {
	testenv.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("all tests run without root")
	}
	const nobody = 65534
	dir := t.TempDir()
	program, err := os.ReadFile(process.Binary(t))
	for _, err := range []error{
		err, os.Chmod(filepath.Dir(dir), 0o755), os.Chown(dir, nobody, nobody), os.WriteFile(filepath.Join(dir, "kvorum"), program, 0o755),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command(filepath.Join(dir, "kvorum"), "dev", "--nodes", "3", "--port", fmt.Sprint(freePort(t, 3)))
	cmd.Env = []string{"TMPDIR=" + dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	launch.Start(t, cmd).AwaitOutput(t, "3 members are ready")
}
