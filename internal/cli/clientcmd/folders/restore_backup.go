package folders

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// backupFlags are the flags with which restore-prefix takes its state from backups instead of the cluster's history.
type backupFlags struct {
	read    cli.FolderReader
	options cli.FolderOptions
}

// register adds the flags if the program can restore.
func (b *backupFlags) register(a *cli.App, cmd *cobra.Command) {
	a.Hooks.ReadFolder.WhenSet(func(read cli.FolderReader) {
		b.read = read
		fs := cmd.Flags()
		fs.StringVar(&b.options.From.Location, "backup", "", "take the state from the backups at this location, or from this snapshot file")
		fs.StringVar(&b.options.From.IdentityFile, "identity", "", "file with the age private key for encrypted backups")
		fs.StringVar(&b.options.History, "history", "", "use only the backups of the history with this ID, or its first digits")
		cmd.MarkFlagsMutuallyExclusive("backup", "until")
	})
}

// choose validates the flags, and selects the state at the point at, or the newest one if that is empty.
func (b *backupFlags) choose(cmd *cobra.Command, at string) error {
	o := &b.options
	switch {
	case cmd.Flags().Changed("backup") && o.From.Location == "":
		return exit.BadArgsf("--backup is empty")
	case o.From.Location == "" && (o.From.IdentityFile != "" || o.History != ""):
		return exit.BadArgsf("--identity and --history require --backup")
	case o.From.Location == "" && at == "":
		return exit.BadArgsf("--at is missing: %s", timeparse.PointHelp)
	case cmd.Flags().Changed("at") && at == "":
		return exit.BadArgsf("--at is empty")
	case cmd.Flags().Changed("until") && cmd.Flag("until").Value.String() == "":
		return exit.BadArgsf("--until is empty")
	case o.From.Location != "" && at != "":
		point, err := timeparse.ParsePoint(at, time.Now())
		if err != nil {
			return exit.BadArgsf("%w", err)
		}
		o.At, o.Revision = point.Time, point.Revision
	}
	return nil
}

// admit returns the prefix to restore. Reading the backups may take many minutes, so with --backup it first checks that the cluster
// accepts the user. As in checkReadable, the owner of the folder /app/ may call it /app.
func (b *backupFlags) admit(ctx context.Context, cmd *cobra.Command, s *cli.Session, prefix string) (string, error) {
	if b.options.From.Location == "" {
		return prefix, nil
	}
	err := tryRead(ctx, s, prefix)
	if folder := FolderPrefix(prefix); cli.IsDenial(err) && tryRead(ctx, s, folder) == nil {
		cmd.PrintErrf("This user may not read all keys that begin with %q, so only the folder %q is restored.\n", prefix, folder)
		prefix = folder
	} else if err != nil {
		return "", err
	}
	if err := checkNoNamespace(ctx, s); err != nil {
		return "", &exit.Failure{
			Code: exit.Error, Err: fmt.Errorf("--backup needs the full names of keys, but the endpoint may be a proxy with --namespace: %w", err),
			Hint: "Nothing was changed. Connect to a member, and put any namespace before the prefix.",
		}
	}
	return prefix, nil
}

// load returns the saved keys of a prefix, or nil without --backup.
func (b *backupFlags) load(cmd *cobra.Command, prefix string) (*cli.SavedFolder, error) {
	o := b.options
	if o.From.Location == "" {
		return nil, nil
	}
	progress := tty.NewProgress(cmd)
	o.Prefix, o.Progress = prefix, progress.Set
	saved, err := b.read(cmd.Context(), o)
	progress.Finish()
	switch {
	case cmd.Context().Err() != nil:
		return nil, exit.ByInterrupt()
	case errors.Is(err, archive.ErrNoIdentity):
		return nil, fmt.Errorf("%w: pass it with --identity", err)
	case err != nil:
		return nil, &exit.Failure{Code: exit.Error, Err: err, Hint: "Nothing was changed."}
	case len(saved.Keys) == 0: // a wrong file or time would otherwise empty the folder
		return nil, &exit.Failure{
			Code: exit.NotFound, Err: fmt.Errorf("the backup has no key that begins with %q at revision %d", prefix, saved.Revision),
			Hint: "Nothing was changed. Check the prefix, or choose an earlier state with --at.",
		}
	}
	cmd.PrintErrf("The backup has revision %d, the state at %s.\n", saved.Revision, saved.Time.Local().Format(time.DateTime))
	return &saved, nil
}

// planFromBackup plans to restore the saved keys of the folder that r reads. Backups may come from another cluster, so it
// compares contents, not revisions.
func planFromBackup(ctx context.Context, r *reader, saved []plan.Key, ttls plan.TTLs) (planned *plan.Restored, err error) {
	err = r.withNewest(ctx, func(now plan.Target) (err error) {
		var all []plan.Difference
		err = plan.Join(plan.Folder{Prefix: r.prefix, Keys: plan.List(saved)}, now.Folder, func(name string, from, to plan.Key) {
			if from.Exists() != to.Exists() || !bytes.Equal(from.Value, to.Value) {
				all = append(all, plan.Difference{Name: r.prefix + name, From: from, To: to})
			}
		})
		if err != nil {
			return err
		}
		planned, err = plan.Restore(r.prefix, func(yield func(plan.Difference, error) bool) {
			for _, d := range all {
				if !yield(d, nil) {
					return
				}
			}
		}, nil, ttls)
		return err
	})
	return planned, err
}
