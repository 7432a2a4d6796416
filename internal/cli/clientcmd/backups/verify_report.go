package backups

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

// reportsMax limits the files that one verification reports, because a member lists the whole archive for each. One record
// suffices for doctor and for the next backup.
const reportsMax = 100

// reportDamage has the cluster at --endpoints record the damaged files, and prints whether it did. The member reads each file
// again, so nothing is recorded if this command has verified a copy, or the backups of another cluster.
func reportDamage(a *cli.App, cmd *cobra.Command, summary *verified) {
	files := slices.SortedFunc(slices.Values(summary.damagedFiles), func(x, y archive.Backup) int { return y.Time.Compare(x.Time) })
	if len(files) == 0 {
		return
	}
	err := a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		// Unlike a verification, this request has a timeout, so a server that does not respond ends the report.
		if _, err := s.Request(ctx, apiclient.Request{Path: "backups", Timeout: a.CommandTimeout}, new(apiclient.Backups)); err != nil {
			return err
		}
		var unrecorded error
		for _, b := range files[:min(len(files), reportsMax)] {
			r, err := apiclient.Call[apiclient.Backup](ctx, s.API, apiclient.Request{Method: http.MethodPost, Path: "backups/" + b.ID() + "/verify"})
			response, _ := errors.AsType[*apiclient.Error](err)
			switch {
			case response != nil && response.Status == http.StatusNotFound:
				unrecorded = errors.New("its destination does not have " + b.ID())
			case err != nil:
				return err
			case r.Verified:
				unrecorded = errors.New("its own copy of " + b.ID() + " matches its checksum")
			case !r.Recorded:
				unrecorded = errors.New("the member has only confirmed the damage: " + r.Error)
			default:
				summary.Recorded++
			}
		}
		return unrecorded
	}, cli.Needs(rights.Backup), cli.StartupWait(0), cli.NoDeadline)

	w := cmd.ErrOrStderr()
	if summary.Recorded == 0 {
		fmt.Fprintf(w, "Nothing was recorded in the cluster: %v\nTo have doctor report the damage and the next backup avoid it, "+
			"repeat the command with the cluster's --endpoints and a user with the role system:backup.\n", err)
		return
	}
	fmt.Fprintf(w, "The cluster has recorded %d of %d damaged files, and makes a new backup.\n", summary.Recorded, len(files))
	if err != nil {
		fmt.Fprintf(w, "It has not recorded the others: %v\n", err)
	}
}
