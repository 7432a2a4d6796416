package archive

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// defaultStallTimeout is the timeout for a step that makes no progress. It is well below a minute because the caller may
// hold a snapshot, which keeps the table from freeing deleted data.
const defaultStallTimeout = 30 * time.Second

var errStalled = errors.New("timed out without progress")

// stepsMax limits the threads that wait for a file system that does not respond.
const stepsMax = 16

// abandonTimeout is how long a call may take after the end of its context.
const abandonTimeout = 250 * time.Millisecond

// steps runs file system calls that may hang, as on a network share whose server is down. Such a call cannot be
// canceled, only abandoned: its goroutine ends when the file system responds again, or with the process.
type steps struct {
	stallTimeout time.Duration
	running      chan struct{} // contains an element for each call that has not returned
}

func newSteps() steps {
	return steps{stallTimeout: defaultStallTimeout, running: make(chan struct{}, stepsMax)}
}

// do calls a function and returns its error. It abandons the call after s.stallTimeout, or soon after ctx has
// ended. Then the function may still run: after an error, the caller must not access any data that it uses.
func (s *steps) do(ctx context.Context, function func() error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	timeout := time.NewTimer(s.stallTimeout)
	defer timeout.Stop()
	done := make(chan error, 1)
	select {
	case s.running <- struct{}{}:
		go func() {
			err := function()
			<-s.running
			done <- err
		}()
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timeout.C:
		return s.stalled()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		select {
		case err := <-done:
			return err
		case <-time.After(abandonTimeout):
			return context.Cause(ctx)
		}
	case <-timeout.C:
		return s.stalled()
	}
}

func (s *steps) stalled() error {
	return fmt.Errorf("%w: the file system has not responded for %v; if it is a share, check its server", errStalled, s.stallTimeout)
}
