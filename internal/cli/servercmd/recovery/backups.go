package recovery

import (
	"context"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/system/signals"
)

// addHistoryFlag lets "kvorum restore" choose among the lineages at a destination.
func addHistoryFlag(cmd *cobra.Command, o *restore.ArchiveOptions) {
	cmd.Flags().StringVar(&o.History, "history", "",
		"ID of the history to restore, or its first digits; needed only if the backups belong to several")
}

// TryRestore implements "kvorum backup verify --restore".
func TryRestore(ctx context.Context, o cli.TrialOptions) (cli.Trial, error) {
	local.KeepFilesPrivate()
	ctx, stop := untilHangup(ctx)
	defer stop()
	t, err := restore.Try(ctx, restore.ArchiveOptions{From: o.From, History: o.History, Progress: o.Progress}, o.Cluster)
	return cli.Trial(t), err
}

// ReadFolder reads the backups for "kvorum restore-prefix --backup".
func ReadFolder(ctx context.Context, o cli.FolderOptions) (cli.SavedFolder, error) {
	local.UseServiceBackups()
	local.KeepFilesPrivate()
	ctx, stop := untilHangup(ctx)
	defer stop()
	from := restore.ArchiveOptions{From: o.From, At: o.At, Revision: o.Revision, History: o.History, Progress: o.Progress}
	f, err := restore.ReadFolder(ctx, from, o.Prefix)
	return cli.SavedFolder(f), err
}

// untilHangup returns a context that also ends when the terminal closes. SIGHUP would otherwise end the process before it has
// deleted its temporary copy of the store.
func untilHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	hungUp, stop := signals.UntilStopped(syscall.SIGHUP)
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(hungUp, cancel)
	return ctx, stop
}
