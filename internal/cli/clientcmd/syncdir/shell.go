package syncdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	sh "github.com/kvorum/kvorum/internal/system/shell"
)

const (
	slowCommand = 10 * time.Second // a command that runs for longer is logged
	tailBytes   = 600              // how much of a command's output an error includes
)

// A shell runs check and reload commands.
type shell struct {
	output  io.Writer
	logf    logFunc
	timeout time.Duration // 0: none
	capture bool          // errors include the end of the output

	guard   child.Guard
	closed  context.Context // nil before the first command
	cancel  context.CancelFunc
	copying sync.WaitGroup
}

func (s *shell) close() {
	if s.closed != nil {
		s.cancel()
		s.copying.Wait()
		s.guard.Close()
	}
}

// run runs a command, and stops it after the timeout, or when ctx ends. Errors use the name instead of the command, whose arguments
// may contain a password, because others can read them in reports.
func (s *shell) run(ctx context.Context, command, name string) error {
	if s.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, s.timeout, fmt.Errorf("timed out after %v", s.timeout))
		defer cancel()
	}
	slow := time.AfterFunc(slowCommand, func() {
		s.logf("%s: still running after %v. Changes wait for it; --exec-timeout sets a limit.", name, slowCommand)
	})
	err := sh.RunnerOf(ctx, s.spawn)(ctx, command)
	slow.Stop()
	if err == nil {
		return nil
	}
	if ctx.Err() != nil && errors.As(err, new(*child.StopError)) {
		s.logf("%s: %v", name, err) // the caller reports no errors while it shuts down
	}
	return fmt.Errorf("%s failed: %w", name, err)
}

// spawn runs a command as a child process. When ctx ends, it stops all processes of the command except daemons.
// Otherwise those that the command leaves behind keep running.
func (s *shell) spawn(ctx context.Context, command string) (err error) {
	if s.closed == nil {
		s.closed, s.cancel = context.WithCancel(context.Background())
	}
	output, finish := s.output, func() string { return "" }
	if s.capture {
		if output, finish, err = s.tee(); err != nil {
			return err
		}
	} else if child.ReaderExited(output) {
		output = nil // a reload must not fail for lack of a log
	}
	err = s.guard.Run(ctx, child.Command{
		Args: []string{"sh", "-c", command}, Stdout: output, Stderr: output, KeepDaemons: true,
	})
	if tail := finish(); err != nil && tail != "" {
		return fmt.Errorf("%w: %s", err, tail)
	}
	return err
}

// tee returns a pipe that leads to the output, and a function that returns the end of what was written. The pipe
// outlives the command, because a server that the command has started would die if it were closed.
func (s *shell) tee() (pipe io.Writer, finish func() string, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	var end tail
	drained := make(chan struct{})
	s.copying.Go(func() {
		defer close(drained)
		defer r.Close()
		defer context.AfterFunc(s.closed, func() { r.Close() })()
		_, err := io.Copy(io.MultiWriter(&end, logging.Buffered(s.output)), r)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			s.relay(r)
		}
	})
	return w, func() string {
		w.Close()
		select {
		case <-drained:
		case <-time.After(time.Second):
			if _, isFile := s.output.(*os.File); isFile && r.SetReadDeadline(time.Now()) == nil {
				<-drained
			}
		}
		return end.String()
	}, nil
}

// relay leaves a pipe to a process that copies it to the output until its last writer exits, even if sync exits first.
func (s *shell) relay(pipe *os.File) {
	err := s.guard.Run(context.Background(), child.Command{
		Args: []string{"sh", "-c", "exec 3<&0; cat <&3 &"}, Stdin: pipe, Stdout: s.output, Stderr: s.output,
	})
	if err != nil {
		s.logf("cannot forward the output of the processes that the command has left running: %v", err)
	}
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
