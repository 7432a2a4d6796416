// Package tty reads standard input and passwords until an interrupt, and shows progress bars on a terminal.
package tty

import (
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// UntilInterrupted returns what read returns, or earlier after an interrupt. A read from a terminal or a pipe cannot
// be cancelled: its goroutine blocks until the process ends.
func UntilInterrupted[T any](cmd *cobra.Command, read func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := read()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-cmd.Context().Done():
		var none T
		return none, exit.ByInterrupt()
	}
}

// Unread wraps a read error as a failure with the code exit.IO. It returns a failure, such as an interrupt,
// unchanged.
func Unread(what string, err error) error {
	if exit.IsFailure(err) {
		return err
	}
	return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("reading %s: %w", what, err)}
}

// TerminalInput returns standard input if it is a terminal, or else nil.
func TerminalInput(cmd *cobra.Command) *os.File {
	if in, ok := cmd.InOrStdin().(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		return in
	}
	return nil
}

// ReadValue reads a value from standard input.
func ReadValue(cmd *cobra.Command, key string) (string, error) {
	b, err := UntilInterrupted(cmd, func() ([]byte, error) { return io.ReadAll(cmd.InOrStdin()) })
	if err != nil {
		return "", Unread("the value", err)
	}
	if len(b) == 0 {
		// An empty pipe is most likely the result of a command that failed.
		return "", &exit.Failure{
			Code: exit.BadArgs,
			Err:  fmt.Errorf("%s command needs 1 argument and input from stdin or 2 arguments", cmd.Name()),
			Hint: fmt.Sprintf(`To store an empty value: %s %s ""`, cmd.Name(), key),
		}
	}
	return string(b), nil
}
