package auth

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

// newPassword reads the new password of a user: from a prompt, twice, or with
// interactive set to false from the first line of standard input.
func newPassword(a *cli.App, cmd *cobra.Command, user string, interactive bool) (string, error) {
	if !interactive {
		password, err := tty.UntilInterrupted(cmd, func() (string, error) { return tty.ReadLine(cmd.InOrStdin()) })
		password = strings.TrimPrefix(password, tty.ByteOrderMark)
		if err == nil && password == "" && a.Called != cli.Etcdctl {
			err = exit.BadArgsf("empty password")
		}
		return password, err
	}
	password, err := tty.ReadPassword(cmd, fmt.Sprintf("Password of %s: ", user))
	if err != nil {
		return "", err
	}
	if password == "" {
		return "", exit.BadArgsf("empty password")
	}
	again, err := tty.ReadPassword(cmd, fmt.Sprintf("Type password of %s again for confirmation: ", user))
	if err != nil {
		return "", err
	}
	if again != password {
		f := &exit.Failure{Code: exit.BadArgs, Err: errors.New("given passwords are different")}
		if again == "" {
			f.Hint = "To pass a password on standard input, once, add --interactive=false."
		}
		return "", f
	}
	return password, nil
}
