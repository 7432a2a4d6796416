package standby

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/followpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// promoteByForce permits writes without the source, whose last changes may be missing.
func (f *Follower) promoteByForce(ctx context.Context) (*followpb.PromoteResponse, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), promotionTimeout)
	defer cancel()
	if err := f.member.Barrier(ctx); err != nil {
		return nil, err
	}
	before := f.Status(ctx)
	plan := forcedPromotion{view: f.member.View()}
	if err := state.ContinueAfterLoss(&plan, state.Revision(before.SourceRevision), state.DefaultBump); err != nil {
		return nil, err
	}
	at := int64(plan.compacted)
	err := f.propose(ctx, 0, &commandpb.FollowRequest{Promoted: true, Complete: true, Revision: at, Compacted: at})
	if err != nil && !errors.Is(err, errPromoted) {
		return nil, err
	}
	// Only a promoted cluster can revoke leases. If that fails, they still expire once their holders are gone.
	for _, id := range plan.revoked {
		if err := f.revoke(ctx, id); err != nil {
			f.o.Log.Warn("could not end a rollout: use \"kvorum release abort\"", "error", err)
		}
	}
	revision := f.member.View().Revision
	f.o.Log.Warn("this cluster was promoted with --force", "source", before.Source, "replicated", plan.Revision(), "revision", revision)
	return &followpb.PromoteResponse{Revision: int64(revision), Before: before}, nil
}

// revoke ends a lease, if it still exists.
func (f *Follower) revoke(ctx context.Context, id state.LeaseID) error {
	request := &pb.LeaseRevokeRequest{ID: int64(id)}
	command, err := state.Command{Kind: state.LeaseRevoke, Principal: state.Cluster, Request: request}.Append(nil)
	if err == nil {
		_, err = f.member.Propose(ctx, command)
	}
	return err
}

// forcedPromotion is a state.SurvivingStore that only records the changes, since they have to pass through the log.
type forcedPromotion struct {
	view      *state.View
	revoked   []state.LeaseID
	compacted state.Revision
}

func (p *forcedPromotion) Revision() state.Revision { return p.view.Revision }

func (p *forcedPromotion) RevokeLeasesOf(matches func(key string) bool) error {
	for l := range p.view.Leases() {
		if slices.ContainsFunc(slices.Collect(p.view.LeaseKeys(l.ID)), matches) {
			p.revoked = append(p.revoked, l.ID)
		}
	}
	return nil
}

func (p *forcedPromotion) Compact(at state.Revision) error {
	p.compacted = at
	return nil
}
