package folders

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/tty"
	"github.com/kvorum/kvorum/internal/coord"
	"github.com/kvorum/kvorum/internal/coord/machines"
)

// awaitMachines waits until the machines that follow a folder have applied a revision, or its current state if the
// revision is 0.
func awaitMachines(
	ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, prefix string, revision int64,
	limit time.Duration,
) (err error) {
	progress := tty.NewProgress(cmd)
	total, err := machines.Wait(ctx, coord.NewStore(c.ActiveConnection()), machines.Change{
		Prefix: prefix, Revision: revision, Limit: limit, Timeout: a.CommandTimeout,
		Progress: func(applied, total int) { progress.Set("Waiting for machines", int64(applied), int64(total)) },
	})
	progress.Finish()
	if errors.As(err, new(*machines.WaitError)) {
		return &exit.Failure{Code: exit.Error, Err: err}
	} else if err != nil {
		return clientv3.ContextError(ctx, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Confirmed by %s.\n", printer.Plural(total, "machine report", "machine reports"))
	return nil
}
