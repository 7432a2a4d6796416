package tty

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func echoes(t *testing.T, program *os.File) bool {
	t.Helper()
	settings, err := unix.IoctlGetTermios(int(program.Fd()), unix.TCGETS)
	if err != nil {
		t.Fatal(err)
	}
	return settings.Lflag&unix.ECHO != 0
}

func TestPassword_IsNotShown(t *testing.T) {
	user, program := terminal.Open(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	type result struct {
		password string
		err      error
	}
	prompt := func() <-chan result {
		cmd := new(cobra.Command)
		cmd.SetContext(ctx)
		cmd.SetIn(program)
		cmd.SetErr(new(bytes.Buffer))
		done := make(chan result, 1)
		go func() {
			password, err := ReadPassword(cmd, "Password: ")
			done <- result{password, err}
		}()
		wait.For(t, "the terminal to hide what is typed", func() bool { return !echoes(t, program) })
		return done
	}

	done := prompt()
	fmt.Fprint(user, "secret\n")
	if r := <-done; r.password != "secret" || r.err != nil {
		t.Errorf("got %q, %v", r.password, r.err)
	}
	fmt.Fprintln(program, "end")
	var shown strings.Builder
	for b := make([]byte, 64); !strings.Contains(shown.String(), "end"); {
		n, err := user.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		shown.Write(b[:n])
	}
	if strings.Contains(shown.String(), "secret") {
		t.Errorf("the terminal shows %q", shown.String())
	}

	done = prompt()
	interrupt()
	if r := <-done; !exit.IsFailure(r.err) || !echoes(t, program) {
		t.Errorf("after an interrupt: %v, and the terminal shows what is typed: %v", r.err, echoes(t, program))
	}
	fmt.Fprintln(user) // ends the read
}
