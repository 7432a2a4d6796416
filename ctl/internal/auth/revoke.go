package auth

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/base/certificate"
	"github.com/kvorum/kvorum/internal/base/pemfile"
	"github.com/kvorum/kvorum/internal/client/apiclient"
)

// CertCommand returns the command cert with the subcommands that a client can run.
func CertCommand(a *app.App) *cobra.Command {
	cmd := &cobra.Command{Use: "cert", Short: "Revoke client certificates", Example: `
{{program}} cert revoke alice.crt`}
	cmd.AddCommand(revokeCommand(a), revokedCommand(a))
	return cmd
}

func revokeCommand(a *app.App) *cobra.Command {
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
		Args: app.OneArg("a certificate file or a serial number"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := readRevocation(args[0])
			if err != nil {
				return exit.BadArgsf("%w", err)
			}
			method, path, body, result := http.MethodPost, "revocations", any(r), "Revoked"
			if undo {
				method, path, body, result = http.MethodDelete, "revocations/"+r.Serial, nil, "Reinstated"
			}
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			q := apiclient.Request{Method: method, Path: path}
			raw, err := a.RequestAPI(cmd, cfg, q, body, new(any))
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
				p.Linef("%s certificate %s%s", result, r.Serial, ofUser(r.User))
			}})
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

func revokedCommand(a *app.App) *cobra.Command {
	return &cobra.Command{
		Use:   "revoked",
		Short: "List the revoked client certificates",
		Long: `List the revoked client certificates: serial number, user, time of the revocation and
expiry. Without the role root, only serial numbers are shown.`,
		Example: `
{{program}} cert revoked -w table`,
		Args: app.AtMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := a.Config(cmd)
			if err != nil {
				return err
			}
			var list certificate.RevocationList
			q := apiclient.Request{Method: http.MethodGet, Path: "revocations"}
			raw, err := a.RequestAPI(cmd, cfg, q, nil, &list)
			if err != nil {
				return err
			}
			table := func() (header []string, rows [][]string) {
				for _, r := range list.Revocations {
					rows = append(rows, []string{r.Serial, printer.Cell([]byte(r.User)), showTime(r.Revoked), showTime(r.Expires)})
				}
				return []string{"serial", "user", "revoked", "expires"}, rows
			}
			return a.Print(cmd, printer.Output{JSON: raw, Table: table, Simple: printer.Joined(table)})
		},
	}
}

func showTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return printer.ShowTime(t)
}
