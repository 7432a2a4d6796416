package member

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// --hold-format is a decision about the cluster, so it must not end with the member that has the flag. That member
// publishes it with its run, and the others take over the hold once it is removed. Members of earlier versions do
// not record it, so it is published again whenever another member has started.

// formatHold is whether this member keeps the cluster from raising its format.
type formatHold struct {
	bootstraps bool // this member is one of a new cluster's initial members, at its first start
	wanted     atomic.Bool
	changed    chan struct{} // capacity 1: announceHold may have work
}

func (h *formatHold) set(hold bool) {
	h.wanted.Store(hold)
	wake.Up(h.changed)
}

// holds reports whether this member prevents format upgrades. The flag is ignored in the run that bootstraps a cluster,
// which has no earlier version to roll back to and would otherwise be stuck in format 1.
func (h *formatHold) holds() bool { return h.wanted.Load() && !h.bootstraps }

// inheritsHold reports whether a removed member still holds the format.
func inheritsHold(v *state.View) bool {
	return slices.ContainsFunc(v.Runs(), func(r state.Run) bool { return r.HoldsFormat && v.Removed(r.Member) })
}

// announceHold publishes this member again when its hold has changed, or another member may not know of it.
func (i *identity) announceHold(ctx context.Context) {
	var announced []state.Run // the members' runs when the hold was last published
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
		holdIsCurrent := !own.HoldsFormat || (slices.Equal(announced, view.Runs()) && !inheritsHold(view))
		if recorded == own && holdIsCurrent {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, i.electionTimeout)
		command := state.Command{Kind: state.Publish, Request: i.publication(self.Name, self.ClientURLs)}
		if i.propose(attempt, command) == nil {
			announced = view.Runs()
		} else {
			<-attempt.Done()
			wake.Up(i.hold.changed)
		}
		cancel()
	}
}
