package recovery

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/health/procedure"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// RejoinCommand returns the command rejoin.
func RejoinCommand(*cli.App) *cobra.Command {
	var member local.DataFlags
	var join []string
	var token string
	c := cli.Narrated(&cobra.Command{
		Use:   "rejoin --join ADDRESS,...",
		Short: "Rejoin a member to its cluster after its data was lost or damaged",
		Long: `Rejoin a member to its cluster if its data directory is lost, damaged, rolled back or left
over from before a restore. This works for any member and for a witness, whatever their flags.

Stop the server, run this command on its machine, and start the server as before. It joins as a
new member in place of the one that had its peer address, and then moves its old data into a
subdirectory. Until a quorum of the other members has agreed, the data stays in place; if they
have no quorum, use "kvorum recover".

To turn a member into a read replica or back, add or remove --replica before that start.

If the certificates in the data directory are lost too, run "kvorum join-token --rejoin" on
another member. It prints this command with a token.`,
		Example: "kvorum rejoin --join 10.0.0.2:2380,10.0.0.3:2380\n" +
			"KVORUM_JOIN_TOKEN=TOKEN kvorum rejoin --name m1 --join 10.0.0.2:2380",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			local.KeepFilesPrivate()
			token = local.TakeJoinToken(token)
			if err := checkJoin(join, token); err != nil {
				return err
			}
			dir, err := member.DataDir()
			if err != nil {
				return err
			}
			var kept string
			err = local.KeepOwner(dir, func() (err error) {
				kept, err = bootstrap.RequestRejoin(dir, join, token)
				return err
			})
			if err != nil {
				return err
			}
			fmt.Fprintf(c.OutOrStdout(), "Start the server of %s as before. It joins as a new member, in place of "+
				"the old one.\n", dir)
			result := cli.Object{"data_dir": dir, "previous_data": ""}
			cli.SetResult(c, result)
			if local.IsMember(dir) {
				result["previous_data"] = kept
				fmt.Fprintf(c.OutOrStdout(), "It keeps its old data in %s.\n", kept)
			}
			return nil
		},
	})
	member.Add(c)
	c.Flags().StringSliceVar(&join, "join", nil, "peer addresses of running members, as HOST:PORT or URLs")
	c.Flags().StringVar(&token, "join-token", "", "token from 'kvorum join-token --rejoin', if the certificates of "+
		"this member are lost (default: $KVORUM_JOIN_TOKEN)")
	return c
}

// checkJoin validates the flags of rejoin.
func checkJoin(join []string, token string) error {
	if len(join) == 0 {
		return errors.New("--join is required: set it to the peer address of a running member, such as 10.0.0.2:2380")
	}
	for _, address := range join {
		url := address
		if !strings.Contains(url, "://") {
			url = "http://" + url
		}
		if _, err := config.ParseURLs([]string{url}); err != nil {
			return fmt.Errorf("--join: %q is not a valid address: it must be HOST:PORT or a URL", address)
		}
	}
	if _, err := certificate.ParseJoinToken(token); token != "" && err != nil {
		return fmt.Errorf("--join-token: %w", err)
	}
	return nil
}

// printAfterRestore prints what follows the start of a restored member: what happens to the certificates, and how
// the other members return. peerURLs are those of the member, if they are known.
func printAfterRestore(w io.Writer, dataDir string, peerURLs []string) {
	switch {
	case keepsAuthority(dataDir):
		fmt.Fprintln(w, "The cluster keeps its CA, so the certificates of clients stay valid.")
	case len(peerURLs) > 0:
		fmt.Fprint(w, procedure.Rejoin(peerURLs))
		return
	default:
		warnOfNewAuthority(w, dataDir)
		fmt.Fprintln(w, "If it did not issue its own, the server logs the command for the other members instead.")
	}
	fmt.Fprint(w, procedure.RejoinWithToken(dataDir))
}

func keepsAuthority(dataDir string) bool {
	_, err := certificate.OpenAuthority(certificate.Dir(dataDir))
	return err == nil
}

// mayLoseAuthority reports whether a cluster that is restored to dataDir may get a new CA in place of its own.
func mayLoseAuthority(server *config.Server, dataDir string) bool {
	if keepsAuthority(dataDir) || server.AuthorityFile != "" {
		return false
	}
	if id, err := bootstrap.ReadIdentity(dataDir); err == nil && id.Started {
		return id.Certified
	}
	return server.PeerTLS.Cluster
}

func warnBeforeNewAuthority(w io.Writer, dataDir string) {
	fmt.Fprintf(w, "Warning: %s has no CA, and backups contain none. If the cluster issued its own certificates, the "+
		"restored one creates a new CA, which running clients reject. To keep the old one, repeat this command with "+
		"--authority-file and a copy of tls/authority.pem from any member.\n", dataDir)
}

func warnOfNewAuthority(w io.Writer, dataDir string) {
	fmt.Fprintf(w, "If the cluster issued its own certificates and has no --authority-file, it gets a new CA: "+
		"clients need\n%s and new certificates (kvorum cert client).\n",
		certificate.ClientFile(certificate.Dir(dataDir)))
}
