// On macOS, SSL_CERT_FILE and SSL_CERT_DIR must not replace the system's roots.
//go:debug x509sslcertoverrideplatform=0

// Command kvorum is both server and client, chosen by subcommand or by the name
// of the program: as etcd it is the server, as etcdctl and etcdutl the client.
package main

import (
	"os"
	"path/filepath"
	"strings"
	_ "time/tzdata" // containers have no time zones of their own

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/internal/cli/servercmd/access"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/cli/servercmd/man"
	"github.com/kvorum/kvorum/internal/cli/servercmd/proxies"
	"github.com/kvorum/kvorum/internal/cli/servercmd/recovery"
	"github.com/kvorum/kvorum/internal/cli/servercmd/serve"
	"github.com/kvorum/kvorum/internal/cli/servercmd/settings"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/system/signals"
)

func main() {
	called := strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
	switch called {
	case "etcd":
		if proxies.IsEtcdCommand(os.Args[1:]) {
			os.Exit(proxies.RunEtcdCommand(os.Args[1:]))
		}
		os.Exit(serve.Run(os.Args[1:], called))
	case clientcmd.Etcdctl, clientcmd.Etcdutl:
		if called == clientcmd.Etcdctl && clientcmd.WantsV2() {
			os.Exit(run(clientcmd.NewV2(local.CAFiles()...)))
		}
		root := clientcmd.New(called, local.CAFiles()...)
		clientcmd.AddRestore(root, recovery.RestoreSnapshotForEtcd)
		clientcmd.AddDefragment(root, server.Defragment)
		os.Exit(run(root))
	}

	os.Exit(run(newRoot()))
}

// newRoot returns the command kvorum.
func newRoot() *cobra.Command {
	root := clientcmd.New("kvorum", local.CAFiles()...)
	root.Short = "Configuration, services, locks and job queues, in a store with etcd's API"

	a := cli.Of(root)
	a.Add(root, entries...)
	a.Hooks.Restore.Set(recovery.ServerRestorer)
	a.Hooks.TrialRestore.Set(recovery.TryRestore)
	a.Hooks.ReadFolder.Set(recovery.ReadFolder)
	a.Hooks.Defragment.Set(server.Defragment)
	a.Hooks.CertCommands.Set(access.CertCommands())
	a.Hooks.DataDirs = local.DoctorDirs()
	a.Hooks.LocalCAs = local.RunningCAFiles
	a.Hooks.BeforeBackup = local.UseServiceBackups
	a.Hooks.CertificateLogin = access.LoginWithoutQuorum
	a.Hooks.LocalLogin = access.LocalLogin
	return root
}

// entries lists the top-level commands that need the code of the server. Package clientcmd lists the others.
var entries = []cli.Entry{
	{New: serve.DevCommand, Group: cli.GroupServer, Places: cli.InKvorum | cli.Common},
	{New: serve.ServerCommand, Group: cli.GroupServer, Places: cli.InKvorum | cli.Common},
	{New: access.JoinTokenCommand, Group: cli.GroupServer, Places: cli.InKvorum},
	{New: settings.Command, Group: cli.GroupServer, Places: cli.InKvorum},
	{New: serve.WitnessCommand, Group: cli.GroupServer, Places: cli.InKvorum},
	{New: proxies.ProxyCommand, Group: cli.GroupServer, Places: cli.InKvorum},
	{New: proxies.GatewayCommand, Group: cli.GroupServer, Places: cli.InKvorum},

	{New: access.ResetRootPasswordCommand, Group: cli.GroupUsers, Places: cli.InKvorum},

	{New: recovery.RestoreCommand, Group: cli.GroupBackups, Places: cli.InKvorum},
	{New: recovery.RecoverCommand, Group: cli.GroupBackups, Places: cli.InKvorum},
	{New: recovery.RejoinCommand, Group: cli.GroupBackups, Places: cli.InKvorum},
	{New: recovery.ImportCommand, Group: cli.GroupBackups, Places: cli.InKvorum},
	{New: recovery.RollbackCommand, Group: cli.GroupBackups, Places: cli.InKvorum},

	{New: man.Command, Group: cli.GroupUtility, Places: cli.InKvorum},
}

// run executes a client command until an interrupt, and returns the exit code.
func run(root *cobra.Command) int {
	ctx, stop := signals.UntilStopped()
	defer stop()
	return clientcmd.Run(ctx, root)
}
