package standby

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// lineage returns the lineage of the source. It is unknown if the source has none, or does not tell.
func (s *source) lineage(ctx context.Context) lineage.Lineage {
	conn := s.client.ActiveConnection()
	if conn == nil {
		return lineage.Lineage{}
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	status, _ := clientv3.RetryMaintenanceClient(s.client, conn).Status(ctx, &pb.StatusRequest{})
	return lineage.OfStatus(status)
}

// checkHistory returns an error unless the history of the source contains all that was copied from it. It records
// that history for the next check.
func (f *Follower) checkHistory(ctx context.Context, src *source) error {
	now, view := src.lineage(ctx), f.member.View()
	followed := view.FollowedHistory
	if now.ID.IsZero() || now.ID == followed {
		return nil
	}
	copied := lineage.Copy{Lineage: lineage.Lineage{ID: followed}, Revision: int64(view.Revision)}
	switch relation, _ := copied.Compare(lineage.Copy{Lineage: now}); {
	case followed.IsZero() || view.Follow().Source == "": // nothing is known, or nothing was copied
	case relation == lineage.Foreign:
		return fmt.Errorf("its address now belongs to another cluster, with the history ID %v instead of %v",
			now.ID, followed)
	case relation == lineage.Diverged:
		shared, _ := now.Shares(followed)
		return fmt.Errorf("it has lost changes: it was restored to revision %d, and this cluster has revision %d",
			shared, view.Revision)
	}
	command, err := state.Command{Kind: state.FollowHistory, Principal: state.Cluster, Encoded: now.ID[:]}.Append(nil)
	if err != nil {
		return err
	}
	out, err := f.member.Propose(ctx, command)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	if err == nil {
		f.o.Log.Info("recorded the history of the other cluster", "history-id", now.ID)
	}
	return err
}
