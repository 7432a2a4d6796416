package child

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/kvorum/kvorum/internal/testenv"
)

// As "leave group SCRIPT" or "leave session SCRIPT", the test binary runs a script as timeout and setsid do.
func init() {
	if len(os.Args) != 4 || os.Args[1] != "leave" {
		return
	}
	if os.Args[2] == "session" {
		_, _ = syscall.Setsid()
	} else {
		_ = syscall.Setpgid(0, 0)
	}
	panic(syscall.Exec("/bin/sh", []string{"sh", "-c", os.Args[3]}, os.Environ()))
}

// orphan returns a shell command that starts a script in another group or session, and without a parent.
func orphan(leaves, script string) string {
	return fmt.Sprintf("('%s' leave %s '%s' &)", os.Args[0], leaves, script)
}

func newGuard(t *testing.T) *Guard {
	t.Parallel()
	g := new(Guard)
	t.Cleanup(g.Close)
	return g
}

// shell starts a script. The caller closes the process.
func shell(t *testing.T, g *Guard, c Command, script string) (*Process, output) {
	t.Helper()
	out, w := pipe(t)
	defer w.Close()
	c.Args, c.Stdout = []string{"sh", "-c", script}, w
	p, err := g.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	return p, out
}

// gate returns a shell command that waits until open is called.
func gate(t *testing.T) (await string, open func()) {
	dir := t.TempDir()
	return fmt.Sprintf(`while [ -d "%s" ]; do sleep 0.02; done`, dir), func() { os.Remove(dir) }
}

func TestStop_GivesOtherGroupsAndSessionsTheirTime(t *testing.T) {
	const script = `trap "sleep 0.1; echo clean; exit" TERM; echo ready; while :; do sleep 0.05; done`
	p, out := start(t, orphan("group", script)+";"+orphan("session", script))
	out.await("ready\nready\n")
	if err := errors.Join(p.Wait(), p.Stop(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if rest := out.ends(); rest != "clean\nclean\n" {
		t.Errorf("the orphans wrote %q", rest)
	}
}

func TestStop_KillsATreeThatKeepsForking(t *testing.T) {
	p, out := start(t, orphan("session", `trap "" TERM; echo ready; while :; do (sleep 600 &); sleep 0.005; done`))
	out.await("ready")
	if err := p.Stop(30 * time.Millisecond); err != nil {
		t.Fatal(err)
	}
	out.ends()
}

func TestStop_LeavesOtherCommandsAlone(t *testing.T) {
	g := newGuard(t)
	await, open := gate(t)
	script := orphan("session", "echo ready; "+await+"; echo alive")
	stopped, stoppedOut := shell(t, g, Command{}, script)
	defer stopped.Close()
	other, otherOut := shell(t, g, Command{}, script)
	defer other.Close()
	stoppedOut.await("ready\n")
	otherOut.await("ready\n")
	if err := stopped.Stop(0); err != nil || stoppedOut.ends() != "" {
		t.Fatal(err)
	}
	if open(); otherOut.ends() != "alive\n" {
		t.Error("the orphan of the other command was stopped")
	}
}

func TestStop_KeepsDaemonsOnRequest(t *testing.T) {
	g := newGuard(t)
	await, open := gate(t)
	script := "echo ready; " + await + "; echo "
	p, out := shell(t, g, Command{KeepDaemons: true},
		orphan("group", script+"group")+";"+orphan("session", script+"daemon")+"; sleep 600")
	out.await("ready\nready\n")
	if err := p.Stop(time.Minute); err != nil {
		t.Error(err)
	}
	p.Close()
	if open(); out.ends() != "daemon\n" {
		t.Error("the daemon is not the only survivor")
	}
}

func TestClose_ReleasesWhatWasLeftBehind(t *testing.T) {
	g := newGuard(t)
	await, open := gate(t)
	first, out := shell(t, g, Command{}, "("+await+"; echo alive) &")
	if err := first.Wait(); err != nil {
		t.Error(err)
	}
	first.Close()
	second, _ := shell(t, g, Command{}, "sleep 600")
	if err := second.Stop(0); err != nil {
		t.Error(err)
	}
	second.Close()
	if open(); out.ends() != "alive\n" {
		t.Error("stopping a later command has stopped the process")
	}
}

func TestGuard_KillsOtherSessionsOfKilledProgram(t *testing.T) {
	cmd, out := supervisor(t, orphan("session", "echo ready; sleep 600")+"; sleep 600")
	out.await("ready")
	_ = cmd.Process.Kill()
	out.ends()
}

func TestGuard_PassesOnSignalsToTheParent(t *testing.T) {
	_, out := supervisor(t, `trap 'exit 4' USR1; kill -USR1 $PPID; while :; do sleep 0.05; done`)
	out.await("result: exit status 4")
}

func TestGuard_ReusesAndReplacesItsProcess(t *testing.T) {
	g := newGuard(t)
	parent := func() string {
		p, out := shell(t, g, Command{}, "echo $PPID")
		defer p.Close()
		if err := errors.Join(p.Wait(), p.Stop(0)); err != nil {
			t.Fatal(err)
		}
		p.KillAt(time.Now()) // must not affect the next command
		return out.ends()
	}
	first := parent()
	if second := parent(); second != first {
		t.Errorf("the parents are %q and %q", first, second)
	}
	_ = g.current.cmd.Process.Kill()
	<-g.current.exited
	if parent() == first {
		t.Error("the killed guard process has started a command")
	}
}

func TestWait_KillsTheTreesOfAKilledGuard(t *testing.T) {
	g := newGuard(t)
	outputs := map[*Process]output{}
	for _, attached := range []bool{false, true} {
		p, out := shell(t, g, Command{Attached: attached}, "sleep 600 & "+orphan("session", "echo ready; exec env -i sleep 600")+"; wait")
		defer p.Close()
		out.await("ready")
		outputs[p] = out
	}
	_ = g.current.cmd.Process.Kill()
	for p, out := range outputs {
		if err := p.Wait(); err != errGuardKilled || !p.hasEnded() {
			t.Errorf("Wait returned %v", err)
		}
		out.ends()
	}
}

func TestGuard_SharesItsProcess(t *testing.T) {
	g := newGuard(t)
	await, open := gate(t)
	running, _ := shell(t, g, Command{}, "sleep 600")
	defer running.Close()
	finished, out := shell(t, g, Command{}, orphan("session", await+"; echo alive"))
	if err := finished.Wait(); err != nil || finished.guard != running.guard {
		t.Errorf("the second command has its own guard process, or has failed: %v", err)
	}
	finished.Close()
	if err := running.Stop(0); err != nil {
		t.Error(err)
	}
	open()
	if out.ends() != "alive\n" {
		t.Error("the daemon of a finished command was stopped with another command")
	}
}

func TestSupervise_WaitsForProgramsBelowAWrapper(t *testing.T) {
	testenv.Full(t)
	p, out := start(t, orphan("session", `trap "" TERM; echo ready; exec sleep 600`)+
		`; sh -c 'trap "stop=1" TERM; echo ready; until [ $stop ]; do sleep 0.05; done; sleep 3.5 && echo saved'; true`)
	out.await("ready\nready\n")
	signals := make(chan os.Signal, 1)
	signals <- syscall.SIGTERM
	o := p.Supervise(Policy{Signals: signals})
	if rest := out.ends(); rest != "saved\n" || !o.Interrupted || o.Remaining != nil {
		t.Errorf("%+v, with the output %q", o, rest)
	}
}

func TestSignals_MergesARelayedCopyInEitherOrder(t *testing.T) {
	direct := func(s syscall.Signal) { _ = syscall.Kill(os.Getpid(), s) }
	for name, c := range map[string]struct {
		first, second func(syscall.Signal)
		merged        bool
	}{
		"relayed first": {raise, direct, true},
		"direct first":  {direct, raise, true},
		"two signals":   {direct, direct, false},
	} {
		lastReceived.times.Clear()
		lastRelayed.times.Clear()
		signals, stop := Signals()
		began := time.Now()
		c.first(syscall.SIGUSR1)
		<-signals
		c.second(syscall.SIGUSR1)
		if c.merged {
			select {
			case <-signals:
				if time.Since(began) < sameSignal {
					t.Errorf("%s: the signal counts twice", name)
				}
			case <-time.After(100 * time.Millisecond):
			}
		} else {
			<-signals
		}
		stop()
	}
}

func TestRun_PassesAnyBytesAndReportsFailuresToStart(t *testing.T) {
	g := newGuard(t)
	var out strings.Builder
	large := strings.Repeat("x", 100_000)
	err := g.Run(t.Context(), Command{
		Args: []string{"sh", "-c", `cat; printf %s "$0$A$B$C" >&2`, "\xff\n"}, Env: []string{"A=" + large, "B=" + large, "C=" + large},
		Stdin: strings.NewReader(large), Stdout: &out, Stderr: &out,
	})
	if err != nil || out.String() != large+"\xff\n"+large+large+large {
		t.Errorf("%d bytes of output: %v", out.Len(), err)
	}
	for program, want := range map[string]error{
		"no-such-program": exec.ErrNotFound, filepath.Join(t.TempDir(), "missing"): fs.ErrNotExist, os.DevNull: fs.ErrPermission,
	} {
		if err := g.Run(t.Context(), Command{Args: []string{program}}); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", program, err, want)
		}
	}
	if err := g.Run(t.Context(), Command{Args: []string{"sh"}, Env: []string{"A=\x00"}}); err == nil {
		t.Error("a variable with NUL was accepted")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := g.Run(ctx, Command{Args: []string{"sleep", "600"}}); err != context.DeadlineExceeded {
		t.Errorf("after the deadline: %v", err)
	}
}

func TestSignal_SparesAProcessThatHasReusedThePID(t *testing.T) {
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := readProcess(cmd.Process.Pid)
	earlier := p
	earlier.started--
	if sent := earlier.signal(syscall.SIGKILL, false); err != nil || sent != syscall.ESRCH {
		t.Errorf("%v, %v", err, sent)
	}
	_ = cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); fmt.Sprint(err) != "signal: terminated" {
		t.Error(err)
	}
}

func TestHopeless_WaitsOnlyForProcessesThatWereKilled(t *testing.T) {
	denied, killed := survivor{"a", syscall.EPERM}, survivor{"b", nil}
	for _, c := range []struct {
		survivors []survivor
		waited    time.Duration
		want      string
	}{
		{nil, 0, ""},
		{nil, killTimeout, "processes of the command that this user cannot see"},
		{[]survivor{denied}, 0, "a: operation not permitted"},
		{[]survivor{denied, killed}, time.Second, ""},
		{[]survivor{denied, killed}, killTimeout, "a: operation not permitted|b: still exists 5s after SIGKILL"},
	} {
		if got := strings.Join(hopeless(c.survivors, c.waited), "|"); got != c.want {
			t.Errorf("%v after %v: %q", c.survivors, c.waited, got)
		}
	}
}

// A process chooses its own name, which must not change the other fields.
func FuzzStatProcess(f *testing.F) {
	for _, name := range []string{"sh", "", "a) Z 1 1 1 (b", "\n)", "1 (x) S 1"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		dir := t.TempDir()
		stat := "7 (" + name + ") S 4 5 6" + strings.Repeat(" 0", 15) + " 99" + strings.Repeat(" 0", 30) + "\n"
		proc, err := procfs.NewFS(dir)
		if err := errors.Join(err, os.Mkdir(dir+"/7", 0o700), os.WriteFile(dir+"/7/stat", []byte(stat), 0o600)); err != nil {
			t.Fatal(err)
		}
		got, err := statProcess(proc.Proc(7))
		if want := (process{pid: 7, started: 99, name: name, parent: 4, group: 5, session: 6}); err != nil || got != want {
			t.Errorf("%+v, %v", got, err)
		}
	})
}
