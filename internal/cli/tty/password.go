package tty

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/system/textfile"
)

// ReadPassword prompts for a password, which the terminal does not show. If standard
// input is not a terminal, the password is its next line.
func ReadPassword(cmd *cobra.Command, prompt string) (string, error) {
	password, err := ReadMarkedPassword(cmd, prompt)
	return string(textfile.Decode([]byte(password))), err
}

// ReadMarkedPassword is ReadPassword, but keeps a byte order mark at the start of the line.
func ReadMarkedPassword(cmd *cobra.Command, prompt string) (string, error) {
	in := TerminalInput(cmd)
	if in == nil {
		return UntilInterrupted(cmd, func() (string, error) { return ReadLine(cmd.InOrStdin()) })
	}
	terminal := int(in.Fd())
	state, err := term.GetState(terminal)
	if err != nil {
		return "", inputFailure(err)
	}
	fmt.Fprint(cmd.ErrOrStderr(), prompt)
	defer fmt.Fprintln(cmd.ErrOrStderr())

	password, err := UntilInterrupted(cmd, func() ([]byte, error) { return term.ReadPassword(terminal) })
	switch {
	case exit.IsFailure(err): // an interrupt
		if err := term.Restore(terminal, state); err != nil {
			return "", inputFailure(err)
		}
		return "", err
	case err != nil && !errors.Is(err, io.EOF):
		return "", inputFailure(err)
	}
	return string(password), nil
}

// ReadLine reads up to the end of a line, and no further: the next line may be another
// password.
func ReadLine(in io.Reader) (string, error) {
	var line strings.Builder
	for b := make([]byte, 1); ; {
		n, err := in.Read(b)
		if n > 0 && b[0] != '\n' {
			line.WriteByte(b[0])
		}
		if (n > 0 && b[0] == '\n') || errors.Is(err, io.EOF) {
			text := strings.TrimSuffix(line.String(), "\r")
			if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
				return "", inputFailure(errors.New("it is not valid UTF-8: save the file in that encoding"))
			}
			return text, nil
		}
		if err != nil {
			return "", inputFailure(err)
		}
		if line.Len() > LineBytesMax {
			return "", inputFailure(fmt.Errorf("its line is longer than %d bytes", LineBytesMax))
		}
	}
}

func inputFailure(err error) error { return Unread("the password", err) }
