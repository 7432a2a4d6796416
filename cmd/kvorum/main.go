// Command kvorum is both server and client, chosen by subcommand or by the name
// of the program: as etcd it is the server, as etcdctl and etcdutl the client.
package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	_ "time/tzdata" // containers have no time zones of their own

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/cmd/kvorum/internal/access"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/local"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/man"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/proxies"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/recovery"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/serve"
	"github.com/kvorum/kvorum/cmd/kvorum/internal/settings"
	"github.com/kvorum/kvorum/ctl"
	"github.com/kvorum/kvorum/server"
)

func main() {
	called := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	switch called {
	case "etcd":
		if proxies.IsEtcdCommand(os.Args[1:]) {
			os.Exit(proxies.RunEtcdCommand(os.Args[1:]))
		}
		os.Exit(serve.Run(os.Args[1:], called))
	case ctl.Etcdctl, ctl.Etcdutl:
		if called == ctl.Etcdctl && ctl.WantsV2() {
			os.Exit(run(ctl.NewV2(local.Authorities()...)))
		}
		root := ctl.New(called, local.Authorities()...)
		ctl.AddRestore(root, recovery.RestoreSnapshot)
		ctl.AddDefragment(root, server.Defragment)
		os.Exit(run(root))
	}

	os.Exit(run(newRoot()))
}

// newRoot returns the command kvorum.
func newRoot() *cobra.Command {
	root := ctl.New("kvorum", local.Authorities()...)
	root.Short = "A strongly consistent key-value store that speaks etcd's API"
	root.AddGroup(&cobra.Group{ID: "server", Title: "Server commands:"})
	root.AddCommand(&cobra.Command{
		Use:     "server [flags]",
		Short:   "Run a member of a cluster, by default a single-member cluster",
		GroupID: "server",
		Example: "  kvorum server\n  kvorum server --name m1 --host 10.0.0.1\n  kvorum join-token          # prints the command for the next machine",

		// Package config parses the flags: like etcd's they may have a single
		// dash.
		DisableFlagParsing: true,
		ValidArgsFunction:  serve.CompleteServerFlags,
		Run:                func(_ *cobra.Command, args []string) { os.Exit(serve.Run(args, "kvorum")) },
	})
	ctl.AddRestore(root, recovery.RestoreSnapshot)
	recovery.RestoreForServer(root)
	ctl.AddTrialRestore(root, recovery.TryRestore)
	if backup, _, err := root.Find([]string{"backup"}); err == nil {
		backup.PersistentPreRun = func(*cobra.Command, []string) { local.UseServiceBackups() }
	}
	ctl.AddDefragment(root, server.Defragment)
	ctl.SetDataDirs(root, local.DoctorDirs())
	access.LoginWithoutQuorum(root)
	access.AddCertCommands(root)
	root.AddCommand(
		serve.DevCommand(), serve.WitnessCommand(), settings.Command(),
		recovery.RestoreCommand(), recovery.RecoverCommand(), recovery.ImportCommand(), recovery.RejoinCommand(),
		access.JoinTokenCommand(), access.ResetRootPasswordCommand(),
		proxies.ProxyCommand(), proxies.GatewayCommand(),
		man.Command(),
	)
	return root
}

// run executes a client command until an interrupt, and returns the exit code.
func run(root *cobra.Command) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return ctl.Run(ctx, root)
}
