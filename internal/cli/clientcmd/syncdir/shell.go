package syncdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/kvorum/kvorum/internal/cli/clientcmd/child"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
	sh "github.com/kvorum/kvorum/internal/system/shell"
)

const slowCommand = 10 * time.Second // a command that runs for longer is logged

// A shell runs check and reload commands.
type shell struct {
	output  io.Writer
	logf    logFunc
	timeout time.Duration // 0: none
	capture bool          // errors include the end of the output

	guard child.Guard
	tee   *child.Tee // nil before the first command
}

func (s *shell) close() {
	if s.tee != nil {
		s.tee.Close()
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
	if s.tee == nil {
		s.tee = child.NewTee(&s.guard, s.output, logging.Buffered(s.output), s.logf)
	}
	output, finish := s.output, func(error) string { return "" }
	if s.capture {
		if output, finish, err = s.tee.Open(ctx); err != nil {
			return err
		}
	} else if child.ReaderExited(output) {
		output = nil // a reload must not fail for lack of a log
	}
	err = s.guard.Run(ctx, child.Command{
		Args: []string{"sh", "-c", command}, Stdout: output, Stderr: output, KeepDaemons: true,
	})
	if tail := finish(err); tail != "" {
		return fmt.Errorf("%w: %s", err, tail)
	}
	return err
}
