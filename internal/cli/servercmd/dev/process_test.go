//go:build process

package dev

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestProcess uses the real program. It is not parallel: between fork and exec, a child
// holds copies of the sockets by which the other tests check that a port is free.
func TestProcess(t *testing.T) {
	out := newScreen()
	cmd := exec.Command(process.Binary(t), "dev", "--nodes", "3", "--port", fmt.Sprint(freePort(t, 3)))
	cmd.Stdout, cmd.Stderr = out, out
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	child := launch.Start(t, cmd)
	s := &session{t: t, screen: out}
	s.expect(`3 members are ready`)
	if _, err := io.WriteString(in, "stop 2\n"); err != nil {
		t.Fatal(err)
	}
	s.expect(`infra2 was stopped`)
	in.Close() // the cluster keeps running
	child.Signal(os.Interrupt)
	if code := child.ExitCode(t); code != 0 {
		t.Fatalf("interrupted: exit code %d\n%s", code, out)
	}
}

// Settings without "--" before them are neither passed on nor ignored.
func TestProcess_RefusesSettingsBeforeDashes(t *testing.T) {
	out, err := exec.Command(process.Binary(t), "dev", "three").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "after --") {
		t.Errorf("%v, %s", err, out)
	}
}
