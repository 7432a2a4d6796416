package clientcmd

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
)

// On a terminal, restore-prefix shows what it would change, and asks.
func TestRestorePrefix_Asks(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, value := range []string{"blue", "red"} {
		if _, err := s.Client().Put(t.Context(), "/config/colour", value); err != nil {
			t.Fatal(err)
		}
	}
	user, program := terminal.Open(t)
	run := func(answer func(interrupt func())) (code int, shown string) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		var out bytes.Buffer
		asked := make(chan struct{}, 1)
		root := New("kvorum")
		root.SetArgs([]string{"restore-prefix", "/config/", "--at=2", "--show-values", "--endpoints=" + s.ClientURLs()[0]})
		root.SetIn(program)
		root.SetOut(&out)
		root.SetErr(question(asked))
		ended := make(chan int, 1)
		go func() { ended <- Run(ctx, root) }()
		select {
		case <-asked:
			answer(interrupt)
			code = <-ended
		case code = <-ended:
			t.Error("the command has not asked")
		}
		return code, out.String()
	}
	value := func() string {
		r, err := s.Client().Get(t.Context(), "/config/colour")
		if err != nil {
			t.Fatal(err)
		}
		return string(r.Kvs[0].Value)
	}
	if code, shown := run(func(func()) { fmt.Fprintln(user, "n") }); code != int(exit.Error) || !strings.Contains(shown, "-red\n+blue\n") || value() != "red" {
		t.Errorf("no: %d, %s, %s", code, value(), shown)
	}
	if code, _ := run(func(func()) { fmt.Fprintln(user, "y") }); code != 0 || value() != "blue" {
		t.Errorf("yes: %d, %s", code, value())
	}
	if _, err := s.Client().Put(t.Context(), "/config/colour", "red"); err != nil {
		t.Fatal(err)
	}
	if code, _ := run(func(interrupt func()) { interrupt() }); code != int(exit.Interrupted) || value() != "red" {
		t.Errorf("interrupted: %d, %s", code, value())
	}
	fmt.Fprintln(user) // ends the read
}

// question is notified of a question on standard error.
type question chan struct{}

func (q question) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("[y/N]")) {
		q <- struct{}{}
	}
	return len(b), nil
}
