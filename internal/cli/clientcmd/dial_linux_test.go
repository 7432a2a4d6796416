package clientcmd

import (
	"bufio"
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
)

// Scripts start a server and use it without a pause. The server starts here only when
// the command has printed that it waits.
func TestCommands_WaitForServer(t *testing.T) {
	for name, args := range map[string][]string{
		"put":    {"put", "a", "b"},
		"health": {"endpoint", "health"},
		"user":   {"--user=root:secret", "member", "list"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			user, errors := terminal.Open(t)
			address := port.Free(t)
			cmd := New("kvorum")
			cmd.SetArgs(append([]string{"--endpoints=" + address, "--command-timeout=1m", "--dial-timeout=1m"}, args...))
			cmd.SetOut(new(strings.Builder))
			cmd.SetErr(errors)
			code := make(chan int, 1)
			go func() { code <- Run(t.Context(), cmd) }()

			notice, err := bufio.NewReader(user).ReadString('\n')
			if err != nil || !strings.Contains(notice, "Waiting for a server at "+address) {
				t.Fatalf("%q, %v", notice, err)
			}
			url := "http://" + address
			s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true, ListenClientURLs: []string{url}})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if got := <-code; got != 0 && name != "user" || got == int(exit.BadConnection) { // there is no such user
				t.Errorf("exit code %d", got)
			}
		})
	}
}
