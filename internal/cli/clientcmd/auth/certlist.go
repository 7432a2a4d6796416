package auth

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

func certListCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the certificates of the connected clients",
		Long: `List the certificates of the clients that are connected to any member: serial number,
user, expiry, number of connections, and the address of one client. The first expires
first. This requires the role root or system:monitor.`,
		Example: `
{{program}} cert list -w table`,
		Args: cli.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				var list apiclient.Certificates
				raw, err := s.Request(ctx, apiclient.Request{Path: "certificates"}, &list)
				if err != nil {
					return err
				}
				if len(list.Missing) > 0 {
					cmd.PrintErrf("Warning: the clients of these members are unknown: %s.\n", printer.Cell(strings.Join(list.Missing, ", ")))
				}
				table := func() (header []string, rows [][]string) {
					for _, c := range list.Certificates {
						user := printer.Excerpt([]byte(c.User))
						rows = append(rows, []string{c.Serial, user, showTime(c.Expires), strconv.Itoa(c.Connections), c.Host})
					}
					return []string{"serial", "user", "expires", "connections", "from"}, rows
				}
				return a.Print(cmd, printer.Output{JSON: raw, Table: table, Simple: printer.Joined(table)})
			}, cli.Needs(rights.Monitor))
		},
	}
}
