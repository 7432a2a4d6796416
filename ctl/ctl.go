// Package ctl is the command line client, with a package below internal for each family of commands.
// It uses only the client library and public HTTP APIs, never a package of the
// server, so every other client can do the same.
//
// The commands are available as subcommands of kvorum, and under the name
// etcdctl. There, output and exit codes are those of etcdctl 3.7.3, byte for
// byte. Exceptions: superfluous arguments of put and of role grant-permission are
// errors, where etcdctl ignores them, and prompts are on standard error (C1).
//
// C1: standard output contains data only.
// C2: an error comes with its remedy, if there is one.
// C3: a flag wins over an environment variable, and that over the default.
package ctl

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/auth"
	"github.com/kvorum/kvorum/ctl/internal/backups"
	"github.com/kvorum/kvorum/ctl/internal/bench"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/cluster"
	"github.com/kvorum/kvorum/ctl/internal/diagnose"
	"github.com/kvorum/kvorum/ctl/internal/dirs"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/folders"
	"github.com/kvorum/kvorum/ctl/internal/history"
	"github.com/kvorum/kvorum/ctl/internal/kv"
	"github.com/kvorum/kvorum/ctl/internal/lease"
	"github.com/kvorum/kvorum/ctl/internal/locks"
	"github.com/kvorum/kvorum/ctl/internal/mirror"
	"github.com/kvorum/kvorum/ctl/internal/quotas"
	"github.com/kvorum/kvorum/ctl/internal/syncdir"
)

// New returns a root command with all client commands. called is the name of the
// program: Etcdctl, or its own name, in which case the caller may add commands. The
// files in trusted contain CA certificates for servers, besides those of the system.
func New(called string, trusted ...string) *cobra.Command {
	a := &app.App{Called: called, Trusted: trusted}
	var version bool
	root := &cobra.Command{
		Use:           called,
		Short:         "Client for an etcd-compatible key-value store",
		SilenceErrors: true, // Run prints them
		SilenceUsage:  true,
		Args:          cobra.ArbitraryArgs, // RunE reports unknown commands
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case version:
				return printVersions(a, cmd)
			case len(args) == 0:
				return cmd.Help()
			}
			return app.UnknownCommand(cmd, args[0])
		},
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	// etcdctl accepts abbreviated commands: "etcdctl comp 5".
	cobra.EnablePrefixMatching = called == Etcdctl

	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		hint := fmt.Sprintf("Run '%s --help' for its flags.", cmd.CommandPath())
		if name, ok := strings.CutPrefix(err.Error(), "unknown flag: --"); ok {
			hint = similarFlag(cmd, name) + hint
		}
		return &exit.Failure{Code: exit.Usage, Err: err, Hint: hint}
	})
	a.Globals.Register(root.PersistentFlags())
	hideGlobals(root)

	if called == Etcdutl {
		root.AddGroup(groups...)
		root.SetHelpCommandGroupID(cli.GroupUtility)
		root.AddCommand(
			backups.SnapshotCommand(a), backups.HashFileCommand(a), backups.MigrateCommand(),
			completionCommand(), optionsCommand(), versionCommand(a),
		)
		root.PersistentFlags().Duration("timeout", 10*time.Second, "accepted for compatibility: fails immediately if the data directory is in use")
		cli.NameExamples(root, called)
		return root
	}
	root.AddGroup(groups[0])
	if called != Etcdctl {
		root.AddGroup(&cobra.Group{ID: cli.GroupDirectories, Title: "Directory commands:"}, &cobra.Group{ID: cli.GroupFolders, Title: "Folders and files:"})
	}
	root.AddGroup(groups[1:]...)
	root.SetHelpCommandGroupID(cli.GroupUtility)
	user := auth.UserCommand(a)
	root.AddCommand(
		kv.PutCommand(a), kv.GetCommand(a), kv.DelCommand(a), kv.TxnCommand(a), kv.CompactionCommand(a),
		kv.WatchCommand(a),
		lease.Command(a),
		locks.LockCommand(a), locks.ElectCommand(a),
		cluster.EndpointCommand(a), cluster.MemberCommand(a), cluster.MoveLeaderCommand(a),
		cluster.AlarmCommand(a), cluster.DefragCommand(a), cluster.DowngradeCommand(a),
		backups.SnapshotCommand(a),
		auth.AuthCommand(a), user, auth.RoleCommand(a),
		bench.CheckCommand(a),
		mirror.Command(a),
		completionCommand(), optionsCommand(), versionCommand(a),
	)
	if called != Etcdctl {
		root.AddCommand(
			dirs.LsCommand(a), dirs.TreeCommand(a), dirs.MkCommand(a), dirs.RmCommand(a),
			diagnose.StatusCommand(a), diagnose.DoctorCommand(a), diagnose.SupportBundleCommand(a),
			diagnose.TopCommand(a), cluster.FollowCommand(a), cluster.ScrubCommand(a),
			bench.Command(a),
			backups.HashFileCommand(a), backups.Command(a),
			history.Command(a), history.EventsCommand(a),
			folders.DiffCommand(a), folders.RestorePrefixCommand(a), folders.ExportCommand(a),
			folders.ApplyCommand(a), folders.CopyCommand(a), folders.MoveCommand(a),
			auth.CertCommand(a),
			syncdir.Command(a), syncdir.MachinesCommand(a),
		)
		root.AddCommand(quotas.Command(a))
		user.AddCommand(quotas.UserCommands(a)...)
		addFamilies(a, root)
		addQuestions(root)
		// Cobra's own version flag uses a template, which makes the linker keep
		// every exported method of the program.
		root.Flags().BoolVarP(&version, "version", "v", false, "version for "+called)
	}
	for _, cmd := range root.Commands() {
		cmd.SuggestFor = append(cmd.SuggestFor, formerNames[cmd.Name()]...)
	}
	completeKeys(a, root)
	cli.NameExamples(root, called)
	return root
}

// formerNames are commands of the v2 API's etcdctl, by those that do the same today.
var formerNames = map[string][]string{
	"put":      {"set", "update", "mk"},
	"del":      {"rm"},
	"get":      {"ls"},
	"watch":    {"exec-watch"},
	"endpoint": {"cluster-health"},
	"mk":       {"mkdir", "setdir", "updatedir"},
	"rm":       {"rmdir"},
}

var groups = []*cobra.Group{
	{ID: cli.GroupKV, Title: "Key-value commands:"},
	{ID: cli.GroupLocks, Title: "Concurrency commands:"},
	{ID: cli.GroupUsers, Title: "User and permission commands:"},
	{ID: cli.GroupCluster, Title: "Cluster maintenance commands:"},
	{ID: cli.GroupUtility, Title: "Utility commands:"},
}

// similarFlag returns "Did you mean --FLAG? ", or "". Cobra compares only commands.
func similarFlag(cmd *cobra.Command, name string) string {
	flags := &cobra.Command{SuggestionsMinimumDistance: 2}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: f.Name, Run: func(*cobra.Command, []string) {}})
	})
	if near := flags.SuggestionsFor(name); len(near) > 0 {
		return fmt.Sprintf("Did you mean --%s? ", strings.Join(near, " or --"))
	}
	return ""
}

// Run executes root, prints its error, if any, and returns the exit code.
func Run(ctx context.Context, root *cobra.Command) int { return app.Run(ctx, root) }
