package cluster

import (
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/wake"
	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// A Command is a started command. Its standard output and error are read together.
type Command struct {
	Child *launch.Child // nil on virtual time

	t      testing.TB
	args   []string
	signal func(os.Signal)

	ended chan struct{} // closed when it has exited, and all its descendants have closed the output
	code  int           // set before ended is closed

	out  *output
	read int // bytes that Line has returned
}

// Start starts a command. Its arguments are the words of a line such as "lock a --ttl 5", followed by args as they are. If the
// line begins with etcdctl, the program runs under that name.
func (u User) Start(line string, args ...string) *Command {
	u.t.Helper()
	out := new(output)
	return u.c.backend.launchCommand(u, commandLine(line, args), out, out).reading(out)
}

func commandLine(line string, args []string) []string {
	if !strings.HasPrefix(line, "etcdctl") && !strings.HasPrefix(line, "kvorum") {
		line = "kvorum " + line
	}
	return append(strings.Fields(line), args...)
}

// Run runs a command that must succeed, and returns its output.
func (u User) Run(line string, args ...string) string {
	u.t.Helper()
	return u.Start(line, args...).Ends(0, "")
}

// RunAll calls Run for each line.
func (u User) RunAll(lines ...string) {
	u.t.Helper()
	for _, line := range lines {
		u.Run(line)
	}
}

// Exits runs a command, and requires an exit code and an output that contains a text.
func (u User) Exits(code int, text, line string, args ...string) {
	u.t.Helper()
	u.Start(line, args...).Ends(code, regexp.QuoteMeta(text))
}

// Try runs a command that may fail.
func (u User) Try(line string, args ...string) (code int, stdout, stderr string) {
	u.t.Helper()
	var out, errs output
	code = u.c.backend.launchCommand(u, commandLine(line, args), &out, &errs).reading(&errs).ExitCode()
	return code, out.String(), errs.String()
}

// reading selects the output that the methods read, and that a failed test logs.
func (c *Command) reading(out *output) *Command {
	c.out = out
	c.t.Cleanup(func() {
		if text := out.String(); c.t.Failed() && text != "" {
			c.t.Logf("the output of %.200q ends with:\n%s", strings.Join(c.args, " "), text[max(0, len(text)-2048):])
		}
	})
	return c
}

// Output returns all the output so far.
func (c *Command) Output() string { return c.out.String() }

// Prints waits until the output contains a text.
func (c *Command) Prints(text string) {
	c.t.Helper()
	c.await(text, func(output string) bool { return strings.Contains(output, text) })
}

// Line requires that the next line of the output matches a regular expression, and returns it.
func (c *Command) Line(pattern string) string {
	c.t.Helper()
	c.await(pattern, func(output string) bool { return strings.Contains(output[c.read:], "\n") })
	line, _, _ := strings.Cut(c.Output()[c.read:], "\n")
	c.read += len(line) + 1
	if !regexp.MustCompile(pattern).MatchString(line) {
		c.t.Fatalf("%q has printed %q, want %s", c.args, line, pattern)
	}
	return line
}

// SkipTo reads lines until one matches a regular expression.
func (c *Command) SkipTo(pattern string) {
	c.t.Helper()
	for wanted := regexp.MustCompile(pattern); !wanted.MatchString(c.Line("")); {
	}
}

func (c *Command) await(what string, holds func(output string) bool) {
	c.t.Helper()
	for deadline := time.After(timeout); ; {
		changed, hasEnded := c.out.next(), isClosed(c.ended)
		if holds(c.Output()) {
			return
		}
		if hasEnded {
			c.t.Fatalf("%q has ended with %d before it printed %q", c.args, c.code, what)
		}
		select {
		case <-changed:
		case <-c.ended:
		case <-deadline:
			c.t.Fatalf("%q does not print %q", c.args, what)
		}
	}
}

// ExitCode waits until the command and all its descendants have ended. It returns -1 if a signal has ended the command.
func (c *Command) ExitCode() int {
	c.t.Helper()
	select {
	case <-c.ended:
	case <-time.After(timeout):
		c.t.Fatalf("%q or one of its descendants still runs", c.args)
	}
	return c.code
}

// Ends requires an exit code, and that the output after the last Line matches a regular expression. It returns that output.
func (c *Command) Ends(code int, pattern string) string {
	c.t.Helper()
	got := c.ExitCode()
	rest := c.Output()[c.read:]
	if got != code || !regexp.MustCompile(pattern).MatchString(rest) {
		c.t.Fatalf("%q has ended with %d and %q, want %d and %s", c.args, got, rest, code, pattern)
	}
	return rest
}

// Running reports whether the command or one of its descendants still runs.
func (c *Command) Running() bool { return !isClosed(c.ended) }

// Signal sends a signal. On virtual time, it must be SIGINT or SIGTERM, and cancels the command's context.
func (c *Command) Signal(s os.Signal) { c.signal(s) }

// Kill sends SIGKILL, and waits for the exit of the process, though not for its descendants. It requires processes.
func (c *Command) Kill() { c.Child.Kill() }

// Stop requires that the command still runs, sends SIGTERM, and waits for its end.
func (c *Command) Stop() {
	c.t.Helper()
	if !c.Running() {
		c.t.Errorf("%q has ended with %d", c.args, c.code)
	}
	c.Signal(syscall.SIGTERM)
	c.ExitCode()
}

// output collects what a command or server writes.
type output struct {
	mu      sync.Mutex
	text    strings.Builder
	changed wake.Notifier
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.changed.Broadcast()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// next returns a channel that the next write closes.
func (o *output) next() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.changed.Next()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
