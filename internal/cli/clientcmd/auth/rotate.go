package auth

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

func authRotateCommand(a *cli.App) *cobra.Command {
	var grace time.Duration
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Replace the keys that sign login tokens",
		Long: `Replace the keys that sign login tokens. New logins use new keys immediately. After
--grace, all earlier tokens are rejected; etcd's Go client then logs in again
automatically. Passwords, certificates and open streams are not affected.`,
		Example: `
{{program}} --user root auth rotate
{{program}} --user root auth rotate --grace 0`,
		Args: cli.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if grace < 0 {
				return exit.BadArgsf("--grace must not be negative")
			}
			cfg, err := a.Config(cmd) // once, because it may prompt for a password
			if err != nil {
				return err
			}
			var result apiclient.TokenKeys
			var raw json.RawMessage
			post := func(path string) error { // the second call logs in again, since the first token is about to expire
				return a.Connect(cmd, func(ctx context.Context, s *cli.Session) (err error) {
					raw, err = s.Request(ctx, apiclient.Request{Method: http.MethodPost, Path: path}, &result)
					return err
				}, cli.To(cfg))
			}
			if err := post("token-keys/retire"); err != nil {
				return err
			}
			if grace > 0 && result.Keys > 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "New logins use new keys. Earlier tokens expire in %v.\n", grace)
				select {
				case <-time.After(grace):
				case <-cmd.Context().Done():
					return fmt.Errorf("earlier tokens are still valid; run the command again: %w", cmd.Context().Err())
				}
			}
			if err := post("token-keys/drop"); err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
				p.Linef("Token keys rotated: all earlier tokens are rejected")
			}})
		},
	}
	cmd.Flags().DurationVar(&grace, "grace", 10*time.Second, "how long earlier tokens stay valid")
	return cmd
}
