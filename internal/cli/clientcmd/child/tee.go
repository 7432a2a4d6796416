package child

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/feature/services"
)

// tailBytes is how much of a command's output a Tee keeps.
const tailBytes = 600

// exitGrace is how long a Tee waits for the processes that a successful command has left, such as the filter in "2> >(tee log)". It
// relays the output of those that run longer.
const exitGrace = 20 * time.Millisecond

// A Tee forwards the output of commands, and keeps the end of each one's. It is safe for concurrent use.
type Tee struct {
	guard        *Guard
	output, sink io.Writer
	logf         func(format string, args ...any)

	closed    context.Context
	cancel    context.CancelFunc
	copying   sync.WaitGroup
	isBlocked atomic.Bool // a write to sink has not returned, and cannot be interrupted
}

// NewTee returns a Tee that writes to sink, which is output or a buffer in front of it. While sink blocks, so do the commands.
// Processes that outlive their command write to output. The caller must call Close before it closes the guard.
func NewTee(g *Guard, output, sink io.Writer, logf func(format string, args ...any)) *Tee {
	t := &Tee{guard: g, output: output, sink: sink, logf: logf}
	t.closed, t.cancel = context.WithCancel(context.Background())
	return t
}

// Close ends the copying.
func (t *Tee) Close() {
	t.cancel()
	if !t.isBlocked.Load() {
		t.copying.Wait()
	}
}

// Open returns a pipe for one command. The pipe outlives the command, because a server that the command has started would die if it
// were closed.
//
// Once the command has exited, the caller must call finish with its error. If that is not nil, finish returns the end of the output
// as one line. It waits at most pipeTimeout for processes that keep the pipe open. It waits for a blocked sink until ctx ends.
func (t *Tee) Open(ctx context.Context) (pipe io.Writer, finish func(failure error) string, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	var end tail
	drained := make(chan struct{})
	t.copying.Go(func() {
		defer close(drained)
		defer r.Close()
		defer context.AfterFunc(t.closed, func() { r.Close() })()
		_, err := io.Copy(io.MultiWriter(&end, lenient{t.sink}), r)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.relay(r)
		}
	})
	return w, func(failure error) string {
		w.Close()
		_, canRelay := t.output.(*os.File)
		relaysNow := canRelay && failure == nil && !closesWithin(drained, exitGrace) && hasWriter(r)
		if (relaysNow || !closesWithin(drained, pipeTimeout)) && canRelay && r.SetReadDeadline(time.Now()) == nil {
			t.await(ctx, drained)
		}
		if failure == nil {
			return ""
		}
		return end.String()
	}, nil
}

// await waits for the end of a copy that no longer reads.
func (t *Tee) await(ctx context.Context, drained <-chan struct{}) {
	select {
	case <-drained:
	case <-ctx.Done():
		if !closesWithin(drained, pipeTimeout) {
			t.isBlocked.Store(true)
		}
	}
}

func closesWithin(c <-chan struct{}, limit time.Duration) bool {
	select {
	case <-c:
		return true
	case <-time.After(limit):
		return false
	}
}

// relay leaves a pipe to a process that copies it to the output until its last writer exits, even if this program exits first.
func (t *Tee) relay(pipe *os.File) {
	if t.closed.Err() != nil {
		return
	}
	err := t.guard.Run(context.Background(), Command{
		Args: []string{"sh", "-c", "exec 3<&0; cat <&3 &"}, Stdin: pipe, Stdout: t.output, Stderr: t.output,
	})
	if err != nil {
		t.logf("cannot forward the output of the processes that the command has left running: %v", err)
	}
}

// lenient discards what its destination rejects, so that a command does not fail for a full disk or a closed log.
type lenient struct{ to io.Writer }

func (l lenient) Write(p []byte) (int, error) {
	if _, isFile := l.to.(*os.File); isFile { // Go ends a process that writes to a closed standard stream, unless it handles SIGPIPE
		broken := make(chan os.Signal, 1)
		signal.Notify(broken, syscall.SIGPIPE)
		defer signal.Stop(broken)
	}
	_, _ = l.to.Write(p)
	return len(p), nil
}

// A tail keeps the last bytes that were written to it.
type tail struct {
	mu   sync.Mutex
	last []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, p...)
	t.last = t.last[max(0, len(t.last)-tailBytes):]
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return services.Line(string(t.last))
}
