package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/tty"
)

// RegisterDestination adds the flags with which commands connect to another cluster.
func (g *Globals) RegisterDestination(fs *pflag.FlagSet) {
	fs.StringVar(&g.Cert, "dest-cert", "", "file with the client certificate for the destination")
	fs.StringVar(&g.Key, "dest-key", "", "file with the private key of --dest-cert")
	fs.StringVar(&g.CACert, "dest-cacert", "", "file with the CA certificates that verify the destination's certificate")
	fs.BoolVar(&g.InsecureTransport, "dest-insecure-transport", true, "allow connections to the destination without TLS")
	fs.StringVar(&g.User, "dest-user", "", "user of the destination: NAME or NAME:PASSWORD")
	fs.StringVar(&g.password, "dest-password", "", "password of --dest-user (default: a prompt, or a line of standard input)")
}

// Destination returns the configuration of a client for the other cluster. Timeouts and sizes are
// those of the flags of all commands.
func (a *App) Destination(cmd *cobra.Command, to Globals, endpoint string) (clientv3.Config, error) {
	other := *a
	other.Endpoints, other.token, other.insecureSkipVerify = []string{endpoint}, "", false
	other.Cert, other.Key, other.CACert, other.InsecureTransport = to.Cert, to.Key, to.CACert, to.InsecureTransport
	other.User, other.password = to.User, to.password
	if other.password == "" && other.User != "" && !strings.Contains(other.User, ":") {
		var err error
		if other.password, err = tty.ReadPassword(cmd, "Destination Password: "); err != nil {
			return clientv3.Config{}, err
		}
	}
	return other.ClientConfig(cmd)
}
