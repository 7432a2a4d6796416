package folders

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/internal/client/machines"
)

// checkReports returns an error if the user may not read the reports that awaitMachines needs.
func checkReports(ctx context.Context, s *cli.Session, prefix string) error {
	err := s.Machines().CheckAccess(ctx, prefix)
	if coord.Is(err, rpctypes.ErrPermissionDenied) {
		return reportsDenied("Nothing was changed.")
	}
	return clientv3.ContextError(ctx, err)
}

func reportsDenied(outcome string) error {
	return &exit.Failure{
		Code: exit.Permission, Err: rpctypes.ErrPermissionDenied,
		Hint: outcome + " --wait needs permission to read the reports of sync.",
	}
}

// awaitMachines waits until the machines that follow a folder have applied a revision, or its current state if the
// revision is 0.
func awaitMachines(
	ctx context.Context, cmd *cobra.Command, s *cli.Session, prefix string, revision int64, limit time.Duration,
) (err error) {
	progress := tty.NewProgress(cmd)
	total, err := s.Machines().Wait(ctx, machines.Change{
		Prefix: prefix, Revision: revision, Limit: limit,
		Progress: func(done, total int) { progress.Set("Waiting for machines", int64(done), int64(total)) },
	})
	progress.Finish()
	if errors.As(err, new(*machines.WaitError)) {
		return &exit.Failure{Code: exit.Error, Err: err}
	} else if coord.Is(err, rpctypes.ErrPermissionDenied) {
		return reportsDenied("The change is applied.")
	} else if err != nil {
		return clientv3.ContextError(ctx, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Confirmed by %s.\n", printer.Plural(total, "machine report", "machine reports"))
	return nil
}
