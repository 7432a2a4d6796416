package clientcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/v2"
)

// The names of the programs that the commands imitate. Etcdutl has only the commands that work on files.
const (
	Etcdctl = cli.Etcdctl
	Etcdutl = cli.Etcdutl
)

// NewV2 returns the root command of etcdctl for the v2 API. trusted has the same meaning as for New.
func NewV2(trusted ...string) *cobra.Command { return v2.New(trusted...) }

// WantsV2 reports whether the environment selects the commands of the v2 API.
func WantsV2() bool { return v2.Wanted() }

// AddRestore adds "snapshot restore" to a root that New has returned. The caller provides restore because it needs
// packages of the server, which this package must not import.
func AddRestore(root *cobra.Command, restore func(context.Context, cli.RestoreOptions) error) {
	cli.Of(root).Hooks.Restore.Set(cli.Restorer{Restore: restore})
}

// AddDefragment lets "defrag --data-dir" defragment the data directory of a stopped server.
func AddDefragment(root *cobra.Command, defragment func(ctx context.Context, dataDir string) error) {
	cli.Of(root).Hooks.Defragment.Set(defragment)
}
