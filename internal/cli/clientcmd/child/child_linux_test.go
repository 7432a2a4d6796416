package child

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/terminal"
)

// TestMain turns the test binary into a supervisor if it is called as "supervise SCRIPT". SIGUSR2
// then sets a deadline.
func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "supervise" {
		os.Exit(m.Run())
	}
	signals, _ := Signals()
	g, err := NewGuard()
	if err != nil {
		panic(err)
	}
	p, err := g.Start(Command{Args: []string{"sh", "-c", os.Args[2]}, Stdin: os.Stdin, Stdout: os.Stdout})
	if err != nil {
		panic(err)
	}
	fmt.Fprintln(os.Stderr, "supervising")
	for {
		select {
		case s := <-signals:
			if s == syscall.SIGUSR2 {
				p.KillAt(time.Now().Add(200 * time.Millisecond))
				_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
				continue
			}
			p.Signal(s)
		case <-p.Done():
			fmt.Println("result:", p.Wait())
			p.Close()
			g.Close()
			os.Exit(0)
		}
	}
}

// output reads what a group writes. It ends when all processes of the group have ended.
type output struct {
	t *testing.T
	*bufio.Reader
}

func pipe(t *testing.T) (output, *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	_ = r.SetReadDeadline(time.Now().Add(time.Minute))
	return output{t, bufio.NewReader(r)}, w
}

func (o output) await(text string) {
	o.t.Helper()
	for seen := ""; !strings.Contains(seen, text); {
		b, err := o.ReadByte()
		if err != nil {
			o.t.Fatalf("waiting for %q after %q: %v", text, seen, err)
		}
		seen += string(b)
	}
}

func (o output) ends() string {
	o.t.Helper()
	rest, err := io.ReadAll(o)
	if err != nil {
		o.t.Fatalf("a process of the group still runs: %v", err)
	}
	return string(rest)
}

func start(t *testing.T, script string) (*Process, output) {
	t.Parallel()
	g, err := NewGuard()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	out, w := pipe(t)
	defer w.Close()
	p, err := g.Start(Command{Args: []string{"sh", "-c", script}, Stdin: strings.NewReader("input\n"), Stdout: w})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, out
}

func supervisor(t *testing.T, script string) (*exec.Cmd, output) {
	t.Parallel()
	out, w := pipe(t)
	log, logged := pipe(t)
	cmd := exec.Command(os.Args[0], "supervise", script)
	cmd.Stdout, cmd.Stderr = w, logged
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	w.Close()
	logged.Close()
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	log.await("supervising")
	return cmd, out
}

func TestWait_ReportsExitCode(t *testing.T) {
	p, out := start(t, "cat; exit 3")
	if e, ok := errors.AsType[*ExitError](p.Wait()); !ok || e.Code != 3 || out.ends() != "input\n" {
		t.Errorf("Wait returned %v", p.Wait())
	}
}

func TestStop_WaitsForGrandchildren(t *testing.T) {
	p, out := start(t, `(trap 'sleep 0.2; echo clean; exit' TERM; echo ready; while :; do sleep 0.1; done) & wait`)
	out.await("ready\n")
	p.Stop(time.Minute)
	if rest := out.ends(); rest != "clean\n" {
		t.Errorf("the grandchild wrote %q", rest)
	}
}

func TestStop_KillsWhatIgnoresSIGTERM(t *testing.T) {
	p, out := start(t, `trap '' TERM; sleep 600 & echo ready; wait`)
	out.await("ready")
	p.Stop(50 * time.Millisecond)
	out.ends()
}

func TestGuard_KillsGroupOfKilledProgram(t *testing.T) {
	cmd, out := supervisor(t, `trap '' TERM; sleep 600 & echo ready; wait`)
	out.await("ready")
	_ = cmd.Process.Kill()
	out.ends()
}

func TestGuard_KillsGroupOfSuspendedProgramAtDeadline(t *testing.T) {
	fifo := t.TempDir() + "/fifo"
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd, _ := supervisor(t, `exec >`+fifo+`; sleep 600 & wait`)
	f, err := os.Open(fifo)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_ = f.SetReadDeadline(time.Now().Add(time.Minute))
	_ = cmd.Process.Signal(syscall.SIGUSR2)
	output{t, bufio.NewReader(f)}.ends()
}

func TestSignal_ReachesGroup(t *testing.T) {
	cmd, out := supervisor(t, `trap : HUP; (trap 'echo got; exit' HUP; echo ready; while :; do sleep 0.1; done); exit 4`)
	out.await("ready")
	_ = cmd.Process.Signal(syscall.SIGHUP)
	out.await("got")
	out.await("result: exit status 4")
}

func TestTerminal_ReadSuspendResumeInterrupt(t *testing.T) {
	t.Parallel()
	user, program := terminal.Open(t)
	shell := exec.Command("sh", "-i")
	shell.Env = append(os.Environ(), "PS1=prompt>", "ENV=", "SELF="+os.Args[0])
	shell.Stdin, shell.Stdout, shell.Stderr = program, program, program
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = shell.Process.Kill(); _ = shell.Wait() }()
	out, w := pipe(t)
	go func() { _, _ = io.Copy(w, user); w.Close() }()

	for _, step := range [][2]string{
		{"", "prompt>"},
		{`"$SELF" supervise 'while read x; do echo "<$x>"; done'` + "\n", "supervising"},
		{"one\n", "<one>"},
		{"\x1a", "prompt>"}, // ^Z
		{"fg\n", "supervise"},
		{"two\n", "<two>"},
		{"\x03", "result: signal: interrupt"}, // ^C
		{"echo $((6*7))\n", "42"},
	} {
		fmt.Fprint(user, step[0])
		out.await(step[1])
	}
}
