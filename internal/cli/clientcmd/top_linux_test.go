package clientcmd

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
)

func TestTop_RefreshesATerminalAndRestoresIt(t *testing.T) {
	t.Setenv("TERM", "xterm")
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	user, program := terminal.Open(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	root := New("kvorum")
	root.SetArgs([]string{"top", "--command-timeout=1m", "--dial-timeout=1m", "--endpoints=" + s.ClientURLs()[0]})
	root.SetOut(program)
	root.SetErr(io.Discard)
	ended := make(chan int, 1)
	go func() {
		ended <- Run(ctx, root)
		program.Close()
	}()
	screen := bufio.NewReader(user)
	await := func(text string) {
		t.Helper()
		for seen := ""; !strings.HasSuffix(seen, text); {
			b, err := screen.ReadByte()
			if seen += string(b); err != nil {
				t.Fatalf("no %q in %q: %v", text, seen, err)
			}
		}
	}
	await("PREFIX")
	if _, err := s.Client().Put(t.Context(), "/later/a", "1"); err != nil {
		t.Fatal(err)
	}
	await("/later/")
	interrupt()
	await("\x1b[?1049l")
	if code := <-ended; code != 0 {
		t.Errorf("exit code %d", code)
	}
}
