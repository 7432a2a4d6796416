package member

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// lineageTimeout limits the wait of a snapshot for the history ID.
const lineageTimeout = 5 * time.Second

// awaitLineage waits for the history ID of a cluster that has just started, unless there is no leader to commit it.
// A cluster that is restored from a snapshot without the ID could not continue the backups of this one.
func (i *identity) awaitLineage() {
	timeout := time.NewTimer(lineageTimeout)
	defer timeout.Stop()
	for {
		changed := i.lineageChanged.Next()
		if !i.view().Lineage.ID.IsZero() || i.replica.Status().Leader == 0 {
			return
		}
		select {
		case <-changed:
		case <-i.stopping:
			return
		case <-timeout.C:
			return
		}
	}
}

// observe is called by the apply loop after each change of the state. It stores a new history ID with the log, and
// wakes awaitLineage.
func (i *identity) observe(before *state.View) {
	if i.view().Lineage.ID != before.Lineage.ID {
		i.storeLineage()
	}
	if before.Lineage.ID.IsZero() {
		i.lineageChanged.Broadcast()
	}
}

// callLineage is a call to any member. Request: empty. Response: the encoded lineage as the member knows it once it
// has applied all committed entries.
const callLineage = "history"

func (i *identity) handleLineage(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
	if err := i.replica.Barrier(ctx); err != nil {
		return nil, err
	}
	return i.view().Lineage.Append(nil), nil
}

// confirmLineage is the leader's task that confirms the history ID, and renews it after
// --force-new-cluster.
func (i *identity) confirmLineage(ctx context.Context, term state.Term) error {
	ticker := time.NewTicker(i.tick)
	defer ticker.Stop()
	renewed := i.renewed
	for {
		var q state.HistoryRequest
		switch view := i.view(); {
		case !view.LineageConfirmed:
			first := i.firstLineage(ctx, view)
			q = state.HistoryRequest{ID: first.ID, Origin: first.Origin}
		case !i.forceNew || view.Lineage.ID == renewed:
			return nil
		case i.renewsLineage(view):
			q = state.HistoryRequest{ID: renewed, Replaces: view.Lineage.ID, Origin: lineage.Restored}
		}
		command := state.Command{Kind: state.SetHistory, Term: term, Encoded: q.Append(nil)}
		if !q.ID.IsZero() && i.propose(ctx, command) == nil {
			i.log.Info("committed the history ID", "history-id", q.ID)
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// renewsLineage reports whether --force-new-cluster has removed the other members, and the new history ID is due.
func (i *identity) renewsLineage(v *state.View) bool {
	return i.forceNew && v.Lineage.ID != i.renewed && len(v.Members()) == 1
}

// firstLineage returns the lineage that confirmLineage should commit. Its ID is zero if that cannot be decided yet. If
// this member has no history ID, it asks the others first: it may have run a version without IDs at the bootstrap.
func (i *identity) firstLineage(ctx context.Context, view *state.View) lineage.Lineage {
	if !view.Lineage.ID.IsZero() || !view.Published() {
		return view.Lineage
	}
	ctx, cancel := context.WithTimeout(ctx, 5*i.electionTimeout)
	defer cancel()
	for _, one := range view.Members() {
		if uint64(one.ID) == i.id {
			continue
		}
		response, err := i.call(ctx, one.ID, callLineage, nil)
		if err != nil {
			return lineage.Lineage{}
		}
		if known, err := lineage.Parse(response); err != nil || !known.ID.IsZero() {
			return known
		}
	}
	late := lineage.Lineage{ID: i.late, Origin: lineage.Upgraded}
	if view.Lineage.Origin == lineage.Restored {
		late.Origin = lineage.Restored
	}
	return late
}
