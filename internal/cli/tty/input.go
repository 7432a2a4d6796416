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

// LineBytesMax limits a line of input that is a password or a command.
const LineBytesMax = 1 << 20

// Limited returns standard input. Reading more than bytesMax from it fails with an error that names the remedy.
func Limited(cmd *cobra.Command, bytesMax int, remedy string) io.Reader {
	tooLarge := &exit.Failure{Code: exit.Error, Err: fmt.Errorf("standard input is larger than %d bytes", bytesMax), Hint: remedy}
	return &limited{cmd.InOrStdin(), bytesMax, tooLarge}
}

type limited struct {
	input    io.Reader
	room     int
	tooLarge error
}

func (l *limited) Read(p []byte) (int, error) {
	n, err := l.input.Read(p)
	if l.room -= n; l.room < 0 {
		return 0, l.tooLarge
	}
	return n, err
}

// ReadAll reads standard input, which is a value of at most bytesMax.
func ReadAll(cmd *cobra.Command, bytesMax int) ([]byte, error) {
	const remedy = "Store large data elsewhere, and its address in the key, or raise --max-request-bytes of the members and of put."
	return UntilInterrupted(cmd, func() ([]byte, error) { return io.ReadAll(Limited(cmd, bytesMax, remedy)) })
}

// ReadValue is ReadAll for a value that must not be empty.
func ReadValue(cmd *cobra.Command, key string, bytesMax int) (string, error) {
	b, err := ReadAll(cmd, bytesMax)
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
