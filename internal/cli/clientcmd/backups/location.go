package backups

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/cluster"
)

var errNoLocation = errors.New("the backup location is missing: pass it as an argument, or set KVORUM_BACKUP_TO")

// locationOf returns the location that the arguments or the environment name.
func locationOf(args []string) (string, error) {
	location, _ := cluster.Variable("BACKUP_TO")
	switch {
	case len(args) == 1:
		return args[0], nil
	case len(args) > 1:
		return "", exit.BadArgsf("only one location can be given")
	case location == "":
		return "", exit.BadArgsf("%w", errNoLocation)
	}
	return location, nil
}

// A remoteError says that this machine cannot read the destination of a cluster.
type remoteError struct {
	location string
	backups  []archive.Backup // as the cluster lists them, oldest first
}

func (e *remoteError) Error() string {
	return fmt.Sprintf("the backups of the cluster are in %s, but cannot be read from here: "+
		"run the command on the machine of a member, or pass the location as an argument", e.location)
}

// locate is locationOf, but defaults to the destination of the cluster. A path may mean something else on this machine,
// so that destination counts only if it has the cluster's newest backup.
func locate(a *cli.App, cmd *cobra.Command, args []string) (string, error) {
	if location, err := locationOf(args); !errors.Is(err, errNoLocation) {
		return location, err
	}
	server, err := askCluster(a, cmd)
	if err != nil {
		return "", err
	}
	remote := &remoteError{location: *server.Location}
	for _, b := range slices.Backward(server.Backups) {
		remote.backups = append(remote.backups, backupOf(b))
	}
	from, err := archive.Open(archive.Options{Location: remote.location})
	if err != nil {
		return "", remote
	}
	here, err := from.List(cmd.Context())
	isNewest := func(b archive.Backup) bool { return b.ID() == server.Backups[0].ID }
	if err != nil || (len(server.Backups) > 0 && !slices.ContainsFunc(here.Backups, isNewest)) {
		return "", remote
	}
	return remote.location, nil
}

// askCluster returns the automatic backups of the cluster at --endpoints, with a Location that is not nil.
func askCluster(a *cli.App, cmd *cobra.Command) (server apiclient.Backups, err error) {
	err = a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		_, err := s.Request(ctx, apiclient.Request{Path: "backups"}, &server)
		return err
	}, cli.Needs(rights.Backup), cli.StartupWait(0))
	missing := &exit.Failure{Code: exit.BadArgs, Err: errNoLocation}
	f, _ := errors.AsType[*exit.Failure](err)
	response, _ := errors.AsType[*apiclient.Error](err)
	switch {
	case response != nil && response.Status == http.StatusNotFound: // the server does not have the HTTP API
	case f != nil && f.Code == exit.BadConnection:
		missing.Hint = "A running cluster can name it too, but no member responds at " + strings.Join(a.Endpoints, ", ") + "."
	case err == nil && server.Location == nil:
		missing.Hint = "The cluster has no automatic backups (--backup-to)."
	default:
		return server, err
	}
	return server, missing
}

// backupAtServer has a member save a backup to its destination.
func backupAtServer(a *cli.App, cmd *cobra.Command) error {
	server, err := askCluster(a, cmd)
	if err != nil {
		return err
	}
	return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		b, err := apiclient.Call[apiclient.Backup](ctx, s.API, apiclient.Request{Method: http.MethodPost, Path: "backups"})
		if err != nil {
			return err
		}
		cli.SetResult(cmd, backupOf(b))
		fmt.Fprintf(cmd.OutOrStdout(), "Saved revision %d in %s to %s\n", b.Revision, humanize.IBytes(uint64(b.Size)), *server.Location)
		return nil
	}, cli.Needs(rights.Backup), cli.NoDeadline)
}

func backupOf(b apiclient.Backup) archive.Backup {
	return archive.Backup{Time: b.Time.Time, Revision: b.Revision, Size: b.Size, Encrypted: b.Encrypted}
}
