package backups

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// backupByServer asks a server to make the backup, because the destination is encrypted and only the server has the
// public keys. It fails unless the server uses the same destination.
func backupByServer(a *cli.App, cmd *cobra.Command, to *archive.Archive, location string) error {
	rejected := func(format string, args ...any) error {
		return &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("%w; %w", archive.ErrEncrypted, fmt.Errorf(format, args...)),
			Hint: "Name the public keys with --recipients, or use another destination.",
		}
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		server, err := apiclient.Call[apiclient.Backups](ctx, s.API,
			apiclient.Request{Path: "backups", Timeout: a.CommandTimeout})
		if err != nil {
			return rejected("the server could not be reached to create it: %w", err)
		}
		if server.Location == nil || !sameLocation(*server.Location, archive.Redacted(location)) {
			return rejected("the server does not use this destination")
		}
		request := apiclient.Request{Method: http.MethodPost, Path: "backups"}
		made, err := apiclient.Call[apiclient.Backup](ctx, s.API, request)
		if failed := (*apiclient.Error)(nil); errors.As(err, &failed) {
			return rejected("the server could not create it (status %d): %s", failed.Status, failed.Message)
		}
		if err != nil {
			return err
		}
		all, err := to.List(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all.Backups, func(b archive.Backup) bool { return b.ID() == made.ID })
		if i < 0 {
			return rejected("the server created one, but its directory of this name is not shared with this machine")
		}
		b := all.Backups[i]
		if !b.Encrypted {
			return rejected("the server created one without encryption: delete %s*", b.ID())
		}
		cli.SetResult(cmd, b)
		fmt.Fprintf(cmd.OutOrStdout(), "Saved revision %d in %s, encrypted by the server\n",
			b.Revision, humanize.IBytes(uint64(b.Size)))
		return nil
	}, cli.Needs(rights.Backup), cli.NoDeadline)
}

// sameLocation reports whether two names of a destination are equal, apart from the spelling of a path.
func sameLocation(a, b string) bool {
	absolute := func(path string) string {
		path, _ = filepath.Abs(config.BackupPath(path))
		return path
	}
	return a != "" && absolute(a) == absolute(b)
}
