//go:build process

package keys

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/terminal"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestDestructiveCommands_AskOnlyIfEnabled(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	for _, queue := range []string{"typed", "piped", "yes", "default"} {
		s.Want("POST queues/"+queue, "job", 201, "")
	}
	user, device := terminal.Open(t)
	shell := exec.Command("sh", "-i")
	shell.Env = append(s.Command("kvorum").Env, "PS1=prompt>", "ENV=", "KVORUM_CONFIRM=true")
	shell.Stdin, shell.Stdout, shell.Stderr = device, device, device
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	launch.Start(t, shell)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	go func() { _, _ = io.Copy(w, user); w.Close() }()
	_ = r.SetReadDeadline(time.Now().Add(2 * time.Minute))
	screen := bufio.NewReader(r)
	await := func(text string) {
		t.Helper()
		for seen := ""; !strings.Contains(seen, text); {
			b, err := screen.ReadByte()
			if seen += string(b); err != nil || strings.HasSuffix(seen, "prompt>") && text != "prompt>" {
				t.Fatalf("waiting for %q after %q: %v", text, seen, err)
			}
		}
	}
	enter := func(line, response string) {
		t.Helper()
		await("prompt>")
		fmt.Fprintln(user, line)
		await(response)
	}

	for _, line := range []string{
		"queues delete typed", "queues discard typed all", "del --prefix / --all-keys", "del --from-key /a", "rm -r /kvorum",
		"compaction 2", "lease revoke 1", "member remove 1", "user delete u", "role delete r", "auth disable",
		"follow promote --force",
	} {
		enter(`"$KV" `+line, "? [y/N] ")
		fmt.Fprintln(user)
		await("nothing was changed")
	}
	enter(`"$KV" queues delete typed`, `Delete the queue "typed" with all its jobs? [y/N] `)
	fmt.Fprintln(user, "y")
	await("Deleted 1 job.")
	enter(`"$KV" queues delete yes --yes`, "Deleted 1 job.")
	enter(`echo n | "$KV" queues delete piped`, "Deleted 1 job.")
	enter(`"$KV" del single`, "0\r\n")
	enter(`KVORUM_CONFIRM=maybe "$KV" queues delete default`, "must be true or false")
	enter(`unset KVORUM_CONFIRM; "$KV" queues delete default`, "Deleted 1 job.")
}
