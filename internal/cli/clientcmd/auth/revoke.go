package auth

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/pemfile"
)

// CertCommand returns the command cert with the subcommands that a client can run.
func CertCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{Use: "cert", Short: "Revoke client certificates", Example: `
{{program}} cert revoke alice.crt`}
	cli.Family(cmd, certListCommand(a), revokeCommand(a), revokedCommand(a))
	a.Hooks.CertCommands.WhenSet(func(commands []*cobra.Command) {
		cmd.Short = "Issue and revoke client certificates; create and rotate the CA"
		a.AddBelow(cmd, commands...)
	})
	return cmd
}

func revokeCommand(a *cli.App) *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:   "revoke FILE|SERIAL",
		Short: "Reject a client certificate, and close its connections",
		Long: `Reject a client certificate on all members and proxies, and close its connections.

Name the certificate by its file, or by its hexadecimal serial number, which then
applies to all CAs. The user and its password are not affected. This requires the
role root.`,
		Example: `
{{program}} cert revoke alice.crt
{{program}} cert revoke 5B1F09C2D47E
{{program}} cert revoke --undo alice.crt`,
		Args: cli.OneArg("certificate file or serial number"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := readRevocation(args[0])
			if err != nil {
				return exit.BadArgsf("%w", err)
			}
			q, result := apiclient.Request{Method: http.MethodDelete, Path: "revocations/" + r.Serial}, "Reinstated"
			if !undo {
				q, result = apiclient.Request{Method: http.MethodPost, Path: "revocations"}, "Revoked"
				if q.Body, err = json.Marshal(r); err != nil {
					return err
				}
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				raw, err := s.Request(ctx, q, new(any))
				if err != nil {
					return err
				}
				return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
					p.Linef("%s certificate %s%s", result, r.Serial, ofUser(r.User))
				}})
			})
		},
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "accept the certificate again")
	return cmd
}

func ofUser(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" of %q", name)
}

// readRevocation reads the first certificate in a file, or else a serial number.
func readRevocation(arg string) (r certificate.Revocation, err error) {
	f, err := os.Open(arg)
	if err != nil {
		serial, invalid := certificate.ParseSerial(arg)
		if invalid != nil && errors.Is(err, fs.ErrNotExist) {
			return r, fmt.Errorf("%q is neither a file nor a hexadecimal serial number", arg)
		} else if invalid != nil {
			return r, err
		}
		return certificate.Revocation{Serial: serial}, nil
	}
	defer f.Close()
	const fileBytesMax = 1 << 20
	text, err := io.ReadAll(io.LimitReader(f, fileBytesMax))
	if err != nil {
		return r, err
	}
	text, damaged := pemfile.Clean(text)
	all, err := pemfile.Certificates(text)
	switch err = cmp.Or(damaged, err); { // after a damaged block, the first certificate could be the wrong one
	case err != nil:
		return r, fmt.Errorf("%s: %w", arg, err)
	case all[0].IsCA:
		return r, fmt.Errorf("%s is the certificate of a CA: to replace the CA of the cluster, see 'kvorum cert "+
			"rotate --help'", arg)
	case certificate.MemberID(all[0]) != 0:
		return r, fmt.Errorf("%s is the certificate of a member: run 'kvorum member remove %x'", arg,
			certificate.MemberID(all[0]))
	}
	return certificate.RevocationOf(all[0]), nil
}

func revokedCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "revoked",
		Short: "List the revoked client certificates",
		Long: `List the revoked client certificates: serial number, user, time of the revocation and
expiry. Without the role root, only serial numbers are shown.`,
		Example: `
{{program}} cert revoked -w table`,
		Args: cli.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				var list certificate.RevocationList
				raw, err := s.Request(ctx, apiclient.Request{Path: "revocations"}, &list)
				if err != nil {
					return err
				}
				table := func() (header []string, rows [][]string) {
					for _, r := range list.Revocations {
						rows = append(rows, []string{r.Serial, printer.Excerpt([]byte(r.User)), showTime(r.Revoked), showTime(r.Expires)})
					}
					return []string{"serial", "user", "revoked", "expires"}, rows
				}
				return a.Print(cmd, printer.Output{JSON: raw, Table: table, Simple: printer.Joined(table)})
			})
		},
	}
}

func showTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return printer.ShowTime(t)
}
