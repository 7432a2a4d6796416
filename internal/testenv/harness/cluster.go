package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// A Process is one run of a server: a *launch.Child, or a *virtual.Server.
type Process interface {
	// Exited returns a channel that is closed when the server has ended.
	Exited() <-chan struct{}
}

// A Backend runs the servers of a test. Server is the test's own type for a member, which outlives its processes.
type Backend[Server any] struct {
	Identify func(Server) Member

	// Launch starts a server with the flag from InitialCluster, and returns before it serves.
	Launch func(s Server, initialCluster string) Process

	// Probe returns nil if a server serves. It may block until the context ends.
	Probe func(Server, context.Context) error

	Timeout time.Duration // until each server must serve
}

// StartCluster bootstraps a cluster, and waits until all its members serve.
func StartCluster[Server any](t testing.TB, servers []Server, b Backend[Server]) {
	t.Helper()
	initialCluster := InitialCluster(servers, b.Identify)
	var processes []Process
	for _, s := range servers { // none serves before a quorum runs
		processes = append(processes, b.Launch(s, initialCluster))
	}
	for i, s := range servers {
		probe := func(ctx context.Context) error { return b.Probe(s, ctx) }
		if err := AwaitServing(processes[i], b.Timeout, probe); err != nil {
			t.Fatalf("%s does not serve: %v", b.Identify(s).Name, err)
		}
	}
}

const probeInterval = 20 * time.Millisecond

var errExited = errors.New("it has exited")

// AwaitServing repeats a probe until it succeeds. It fails after the timeout, or as soon as the process exits.
func AwaitServing(p Process, timeout time.Duration, probe func(context.Context) error) error {
	running, stop := context.WithCancelCause(context.Background())
	defer stop(nil)
	go func() {
		select {
		case <-p.Exited():
			stop(errExited)
		case <-running.Done():
		}
	}()
	ctx, cancel := context.WithTimeout(running, timeout)
	defer cancel()
	for {
		err := probe(ctx)
		if err == nil {
			return nil
		}
		if !pause.For(ctx, probeInterval) {
			return fmt.Errorf("%w; the last probe: %w", context.Cause(ctx), err)
		}
	}
}

// AwaitLog waits until a server has logged a line with all these words. It fails as soon as the server exits without that.
func AwaitLog(t testing.TB, name string, p Process, log func() string, words ...string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("%s to log %q", name, words), func() bool {
		exited := false
		select {
		case <-p.Exited():
			exited = true
		default:
		}
		for line := range strings.Lines(log()) {
			if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(line, word) }) {
				return true
			}
		}
		if exited {
			t.Fatalf("%s has exited without logging %q:\n%s", name, words, log())
		}
		return false
	})
}

// AwaitLeader waits until a server considers itself the leader, and returns it.
func AwaitLeader[Server any](t testing.TB, servers []Server, leads func(Server) bool) (leader Server) {
	t.Helper()
	wait.For(t, "a leader", func() (found bool) {
		for _, s := range servers {
			if leads(s) { // if the leader changes meanwhile, the later response is the current one
				leader = s
				found = true
			}
		}
		return found
	})
	return leader
}

// Others returns all servers but one.
func Others[Server comparable](servers []Server, except Server) []Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s Server) bool { return s == except })
}
