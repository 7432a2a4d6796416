package tty

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// Confirm asks a question on a terminal, and returns an error unless the answer is yes. Without a terminal it returns
// nil. Commands use it through cli.Confirmation.
func Confirm(cmd *cobra.Command, question string) error {
	in := TerminalInput(cmd)
	if in == nil {
		return nil
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "%s [y/N] ", question)
	line, err := UntilInterrupted(cmd, func() (string, error) { return bufio.NewReader(in).ReadString('\n') })
	if err != nil && !errors.Is(err, io.EOF) {
		return Unread("the answer", err)
	}
	line = strings.ToLower(strings.TrimSpace(line))
	if line != "y" && line != "yes" {
		return &exit.Failure{Code: exit.Error, Err: errors.New("nothing was changed")}
	}
	return nil
}
