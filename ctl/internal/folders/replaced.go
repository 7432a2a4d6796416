package folders

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/internal/folder"
	"github.com/kvorum/kvorum/internal/lineage"
)

// adoptHistory makes the revision of an export one of the cluster to which it is applied. If that was restored to
// an earlier revision since the export, all later changes are new to the export.
func adoptHistory(ctx context.Context, cmd *cobra.Command, c *clientv3.Client, f *folder.Folder) {
	exported, _ := lineage.ParseID(f.History) // package folder accepts only valid ones
	if exported.IsZero() {
		return
	}
	now := app.LineageOf(ctx, c)
	if shared, related := now.Shares(exported); related {
		f.Revision = min(f.Revision, shared)
	} else if !now.ID.IsZero() {
		fmt.Fprintln(cmd.ErrOrStderr(), "Warning: the export is of another cluster, so its revision does not show "+
			"which keys were changed here since.")
	}
	f.History = now.ID.String()
}
