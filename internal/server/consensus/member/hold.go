package member

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// --hold-format is a decision about the cluster, so it must not end with the member that has the flag. That member
// publishes it with its run, and the others take over the hold once it is removed.

// formatHold is whether this member keeps the cluster from raising its format.
type formatHold struct {
	bootstraps atomic.Bool // this member is one of a new cluster's initial members, at its first start
	wanted     atomic.Bool
	changed    chan struct{} // capacity 1: announceHold may have work
}

func (h *formatHold) set(hold bool) {
	h.wanted.Store(hold)
	wake.Up(h.changed)
}

// holds reports whether this member prevents format upgrades. The flag is ignored in the run that bootstraps a cluster,
// which has no earlier version to roll back to.
func (h *formatHold) holds() bool { return h.wanted.Load() && !h.bootstraps.Load() }

// inheritsHold reports whether a removed member still holds the format.
func inheritsHold(v *state.View) bool {
	return slices.ContainsFunc(v.Runs(), func(r state.Run) bool { return r.HoldsFormat && v.Removed(r.Member) })
}

// announceHold publishes this member again when its hold has changed, or replaces that of a removed member.
func (i *identity) announceHold(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-i.hold.changed:
		}
		view, own := i.view(), i.ownRun()
		recorded := view.Run(own.Member)
		self, ok := view.Member(own.Member)
		if !ok || recorded.Token != own.Token { // the first Publish of this run is still to come
			continue
		}
		holdIsCurrent := !own.HoldsFormat || !inheritsHold(view)
		if recorded == own && holdIsCurrent {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, i.electionTimeout)
		command := state.Command{Kind: state.Publish, Request: i.publication(self.Name, self.ClientURLs)}
		if i.propose(attempt, command) != nil {
			<-attempt.Done()
			wake.Up(i.hold.changed)
		}
		cancel()
	}
}
