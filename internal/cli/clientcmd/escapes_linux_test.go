//go:build process

package clientcmd

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
)

func TestOutput_EscapesControlCharactersOnlyOnATerminal(t *testing.T) {
	const text = "a\x1b[2Jb"
	server := process.Start(t, process.Options{})
	run := func(line string, out io.Writer) {
		root := New("kvorum")
		root.SetArgs(append(strings.Fields(strings.ReplaceAll(line, "TEXT", text)), "--endpoints="+server.ClientAddr))
		root.SetOut(out)
		root.SetErr(out)
		Run(t.Context(), root)
	}
	for _, line := range []string{"put /dir/TEXT 1", "put /value TEXT", "role add TEXT", "user add TEXT --no-password", "enqueue q TEXT"} {
		run(line, io.Discard)
	}
	user, program := terminal.Open(t)
	screen := bufio.NewReader(user)
	for _, line := range []string{
		"ls /dir", "get /dir/ --prefix", "get /value", "get /value -w protobuf", "user list", "role list", "role get TEXT",
		"user get TEXT --detail", "queues cat q 1", "ls /missing-TEXT",
	} {
		var piped strings.Builder
		run(line, &piped)
		if !strings.Contains(piped.String(), text) {
			t.Errorf("%s writes to a pipe: %q", line, &piped)
		}
		run(line, program)
		fmt.Fprint(program, "~END")
		var shown string
		for !strings.HasSuffix(shown, "~END") {
			more, err := screen.ReadString('D')
			shown += more
			if err != nil {
				t.Fatal(err)
			}
		}
		if strings.Contains(shown, "\x1b") || !strings.Contains(shown, `a\x1b[2Jb`) {
			t.Errorf("%s writes to a terminal: %q", line, shown)
		}
	}
}
