package quotas

import (
	"net/http"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
)

// UserCommands returns the subcommands suspend and resume of the command user.
func UserCommands(a *cli.App) []*cobra.Command {
	suspend := &cobra.Command{
		Use:   "suspend <name>",
		Short: "Reject all requests of a user, and close its streams",
		Long: `Reject all requests and logins of a user on all members, and close its streams. Its
leases are no longer renewed, so they expire with their keys. It keeps its roles.`,
		Example: "{{program}} user suspend alice",
		Args:    cli.OneArg("user name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return send(a, cmd, http.MethodPut, "suspensions", func(l list, p *printer.Printer) {
				p.Linef("User %s suspended", args[0])
				l.warn(cmd)
			}, url.Values{"user": args})
		},
	}
	var certificates bool
	resume := &cobra.Command{
		Use:     "resume <name>",
		Short:   "Resume a suspended user",
		Example: "{{program}} user resume alice",
		Args:    cli.OneArg("user name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{"user": args, "old_certificates": {strconv.FormatBool(certificates)}}
			return send(a, cmd, http.MethodDelete, "suspensions", func(_ list, p *printer.Printer) {
				p.Linef("User %s resumed", args[0])
			}, query)
		},
	}
	resume.Flags().BoolVar(&certificates, "old-certificates", false,
		"also accept client certificates from before a user with this name was deleted")
	return []*cobra.Command{suspend, resume}
}
