// Package access implements the commands that grant access from a member's data directory: join-token, cert and
// reset-root-password, and the logins with a certificate of its CA.
package access

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// JoinTokenCommand returns the command join-token.
func JoinTokenCommand(*cli.App) *cobra.Command {
	var from local.DataFlags
	var validity time.Duration
	var rejoin, replica bool
	c := cli.Narrated(&cobra.Command{
		Use:        "join-token",
		Short:      "Print the command that adds another machine to the cluster",
		SuggestFor: []string{"join"},
		Long: `Print the command that adds another machine to the cluster.

Run it on the machine of a member. Until it expires, the token in the command lets
a machine join and therefore read all data. It also identifies the cluster to the
new member.

The command also has the settings that should be equal on all members, such as the
quota and the backup destination, but no passwords or credentials.`,
		Example: "kvorum join-token\nkvorum join-token --validity 10m",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			a, err := from.Authority()
			if errors.Is(err, local.ErrNoCA) && rejoin {
				return fmt.Errorf("%w. A member needs no token to rejoin it: stop that member, and run \"kvorum rejoin --join\" "+
					"on its machine with the peer URL of this one", err)
			}
			if errors.Is(err, local.ErrNoCA) {
				return fmt.Errorf("%w. A new member of it needs no token, only --join with the peer address of a member", err)
			}
			if err != nil {
				return err
			}
			member, err := a.ReadMember()
			if errors.Is(err, fs.ErrNotExist) { // a failed start may have left only the CA
				return fmt.Errorf("%s does not belong to a member yet: start the server first, or name another member with --name or --data-dir", filepath.Dir(filepath.Dir(a.File())))
			}
			if err != nil {
				return err
			}
			expiry := time.Now().Add(validity)
			j := local.Join{Address: hosts(member.PeerURLs), Token: a.NewJoinToken(expiry).String(), Replica: replica}
			if !rejoin {
				j.Settings = settingsOf(c, a, member.PeerURLs)
			}
			command, ifLoopback := j.Command(), loopbackAdvice
			if rejoin {
				command, ifLoopback = j.RejoinCommand(), loopbackRejoinAdvice
				fmt.Fprintln(c.ErrOrStderr(), "Stop the server of the member that must rejoin. Run this on its "+
					"machine, with the --name or --data-dir\nof that server if it has one, and start it as before:")
			} else if local.Packaged() {
				command = j.PackagedCommand()
				fmt.Fprintln(c.ErrOrStderr(), "Install the package on the next machine, and run this as root:")
			}
			cli.SetResult(c, cli.Object{"command": command, "join": j.Address, "token": j.Token, "expires": expiry})
			fmt.Fprintln(c.OutOrStdout(), cli.Secret(c, command))
			if dir := filepath.Dir(filepath.Dir(a.File())); rejoin && !local.Packaged() && !slices.Contains(local.DataDirs(), dir) {
				fmt.Fprintf(c.ErrOrStderr(), "This member has its own --data-dir, %s. If that one has too, append the flag with its directory.\n", dir)
			}
			fmt.Fprintf(c.ErrOrStderr(), "The token is valid until %s.\n", expiry.Format(time.DateTime))
			if netaddr.OnlyLoopback(member.PeerURLs...) {
				fmt.Fprintln(c.ErrOrStderr(), ifLoopback)
			}
			return nil
		},
	})
	from.Add(c)
	c.Flags().DurationVar(&validity, "validity", time.Hour, "time until the token expires")
	c.Flags().BoolVar(&rejoin, "rejoin", false, "print the command for a member that has lost its data")
	c.Flags().BoolVar(&replica, "replica", false, "print the command that adds a read replica")
	c.MarkFlagsMutuallyExclusive("rejoin", "replica")
	return c
}

// settingsOf returns the settings that a new member should share with the one at peerURLs, and warns of those that it
// cannot return.
func settingsOf(c *cobra.Command, a *certificate.Authority, peerURLs []string) []config.EqualSetting {
	values, err := bootstrap.EnrollOptions{Join: peerURLs}.EqualSettings(c.Context(), a)
	all, warning := config.SelectEqualSettings(values)
	if err != nil {
		warning = fmt.Sprintf("The command lacks the quota, the backups and other settings of this member, which may "+
			"be stopped (%v).", err)
	}
	if warning != "" {
		c.PrintErrln("Warning:", warning)
	}
	return all
}

const loopbackRejoinAdvice = "This member has a loopback address, so the command works only on this machine."

const loopbackAdvice = `This member has a loopback address, so the command works only on this machine, where the new
member also needs its own --name, --listen-peer-urls and URLs for clients. To add another
machine, first restart this member with a --host that other machines can reach.`

// hosts returns HOST:PORT of URLs, separated by commas.
func hosts(urls []string) string {
	var all []string
	for _, u := range urls {
		_, host, _ := strings.Cut(u, "://")
		all = append(all, host)
	}
	return strings.Join(all, ",")
}

// CertCommands returns the subcommands of cert that need the key of the CA.
func CertCommands() []*cobra.Command {
	return []*cobra.Command{clientCertCommand(), createCACommand(), rotateCommand()}
}

func createCACommand() *cobra.Command {
	var out string
	c := cli.Narrated(&cobra.Command{
		Use:   "authority",
		Short: "Create the CA of a new cluster before its members start",
		Long: `Create the CA of a new cluster before its members start.

It writes authority.pem, with which members issue their own certificates: start all of
them with --authority-file. The file gives access to all data, so keep it secret. Clients
verify members with ca.crt.`,
		Example: "kvorum cert authority\nkubectl create secret generic kvorum --from-file=authority.pem",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if _, err := certificate.OpenAuthority(out); !errors.Is(err, fs.ErrNotExist) {
				return errors.Join(fmt.Errorf("%s already contains a CA: choose another --dir", out), err)
			}
			a, err := certificate.CreateAuthority(out, time.Now())
			if err != nil {
				return err
			}
			cli.SetResult(c, cli.Object{"authority": a.File(), "ca": certificate.ClientFile(out)})
			fmt.Fprintf(c.OutOrStdout(), "%s\n%s\n", a.File(), certificate.ClientFile(out))
			return nil
		},
	})
	c.Flags().StringVar(&out, "dir", ".", "directory for the files")
	return c
}

func clientCertCommand() *cobra.Command {
	var from local.DataFlags
	var out, authorityFile string
	var validity time.Duration
	c := cli.Narrated(&cobra.Command{
		Use:   "client USER",
		Short: "Issue a client certificate for a user",
		Long: `Issue a client certificate for a user.

Run it on the machine of a member of a cluster that issues its own certificates. It
writes USER.crt, USER.key and ca.crt. A client that presents the certificate needs no
password. "kvorum cert revoke" revokes it.`,
		Example: "kvorum cert client alice\nkvorum --cacert ca.crt --cert alice.crt --key alice.key --endpoints https://10.0.0.1:2379 get --prefix /app/",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			user := args[0]
			if user == "" || user != filepath.Base(user) || strings.HasPrefix(user, ".") {
				return fmt.Errorf("the user name %q cannot be used as a file name", user)
			}
			var a *certificate.Authority
			var err error
			if authorityFile != "" {
				a, err = certificate.ReadAuthority(authorityFile)
			} else {
				a, err = from.Authority()
			}
			if err != nil {
				return err
			}
			now := time.Now()
			expires := now.Add(validity).UTC().Truncate(time.Second)
			cert, key, err := a.IssueClient(user, now, validity)
			if err != nil {
				return err
			}
			if err := os.MkdirAll(out, 0o755); err != nil {
				return err
			}
			path := func(name string) string { return filepath.Join(out, name) }
			for _, f := range []struct {
				name string
				data []byte
				mode fs.FileMode
			}{{"ca.crt", a.Certificate(), 0o644}, {user + ".crt", cert, 0o644}, {user + ".key", key, 0o600}} {
				if existing, err := os.ReadFile(path(f.name)); err == nil && bytes.Equal(existing, f.data) {
					continue // ca.crt is the same for all users
				}
				if err := createFile(path(f.name), f.data, f.mode); err != nil {
					return err
				}
			}
			cli.SetResult(c, cli.Object{
				"cert": path(user + ".crt"), "key": path(user + ".key"), "ca": path("ca.crt"), "expires": expires,
			})
			fmt.Fprintf(c.OutOrStdout(), "%s\n%s\n%s\n", path(user+".crt"), path(user+".key"), path("ca.crt"))
			c.PrintErrf("The certificate expires at %s.\n", printer.ShowTime(expires)) // scripts read the paths from stdout
			return nil
		},
	})
	from.Add(c)
	c.Flags().StringVar(&authorityFile, "authority-file", "", "authority.pem of the cluster, if there is no member on this machine")
	c.Flags().StringVar(&out, "dir", ".", "directory for the files")
	c.Flags().DurationVar(&validity, "validity", 365*24*time.Hour, "time until the certificate expires")
	return c
}

// createFile writes a file that must not exist yet.
func createFile(name string, data []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
