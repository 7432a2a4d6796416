// Package clientcmd is the command line client, with a package below internal for each family of commands.
// commands.go lists them, and package internal/cli of this module is their framework.
// It uses only the client library and public HTTP APIs, never a package of the
// server, so every other client can do the same.
//
// The commands are available as subcommands of kvorum, and under the name
// etcdctl. There, output and exit codes are those of etcdctl 3.7.3, byte for
// byte. Exceptions: superfluous arguments of put and of role grant-permission are
// errors, where etcdctl ignores them, and prompts are on standard error (CT1).
//
// CT1: standard output contains data only.
// CT2: an error comes with its remedy, if there is one.
// CT3: a flag wins over an environment variable, and that over the default.
package clientcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/backups"
)

// New returns a root command with all client commands. called is the name of the
// program: Etcdctl, or its own name, in which case the caller may add commands. The
// files in trusted contain CA certificates for servers, besides those of the system.
func New(called string, trusted ...string) *cobra.Command {
	a := &cli.App{Called: called, Trusted: trusted}
	root := a.NewRoot()
	root.Short = "Client for an etcd-compatible key-value store"
	a.Add(root, entries...)

	switch called {
	case Etcdctl:
	case Etcdutl:
		root.PersistentFlags().Duration("timeout", 10*time.Second, "accepted for compatibility: fails immediately if the data directory is in use")
		a.Hooks.Defragment.WhenSet(func(defragment cli.Defragmenter) {
			command := func(*cli.App) *cobra.Command { return backups.DefragCommand(defragment) }
			a.Add(root, cli.Entry{New: command, Group: cli.GroupUtility, Places: cli.InEtcdutl})
		})
	default:
		// Cobra's own version flag uses a template, which makes the linker keep every exported method of the program.
		version := root.Flags().BoolP("version", "v", false, "version for "+called)
		root.RunE = func(cmd *cobra.Command, args []string) error {
			if *version {
				return printVersions(a, cmd)
			}
			return cli.ShowSubcommands(cmd, args)
		}
	}
	return root
}

// Run executes root, prints its error, if any, and returns the exit code.
func Run(ctx context.Context, root *cobra.Command) int { return cli.Run(ctx, root) }
