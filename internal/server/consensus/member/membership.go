package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ErrRemoved is returned by Run when the cluster has removed the member.
var ErrRemoved = errors.New("this member was removed from the cluster")

// membership keeps the peers in line with the members of the cluster, and notices when this member was removed.
type membership struct {
	*node
	forceNew        bool            // this member removes all others
	changed         <-chan struct{} // an apply has changed the members
	removalReported chan struct{}   // capacity 1: another member says that this one was removed
	removed         atomic.Bool     // the removal of this member is confirmed; set before the member stops for it
}

// awaitRemoval returns ErrRemoved when the removal of this member from the
// cluster is confirmed.
func (ms *membership) awaitRemoval(ctx context.Context) error {
	var retry <-chan time.Time // this member may apply its own removal in the meantime
	warned := 0
	for {
		late := false
		select {
		case <-ctx.Done():
			return nil
		case <-ms.removalReported:
		case <-retry:
			late = true
		}
		var by []string
		reporters := map[uint64]uint64{}
		for _, p := range ms.peers.Status() {
			if p.ReportsRemoval {
				reporters[p.ID] = cmp.Or(p.Successor, p.ID)
				by = append(by, fmt.Sprintf("%x", reporters[p.ID]))
			}
		}
		if removalConfirmed(ms.replica.Status(), reporters) {
			ms.log.Warn("this member was removed from the cluster", "confirmed-by", by)
			ms.removed.Store(true)
			return ErrRemoved
		}
		if late && len(by) > warned {
			warned = len(by)
			ms.log.Warn("some members report that this one was removed from the cluster, but too few voters confirm it: it keeps running; if it was removed, stop it and delete its data directory", "said-by", by)
		}
		retry = time.After(ms.electionTimeout)
	}
}

// handoverTimeouts is how many election timeouts a removed leader has to transfer
// leadership.
const handoverTimeouts = 5

// updateMembership passes each change of the members to the peers, which
// disconnect removed members permanently. So it first waits until the change is
// durable, and while a removed member leads, until it has transferred
// leadership.
func (ms *membership) updateMembership(ctx context.Context) error {
	tick := time.NewTicker(ms.tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ms.changed:
		}
		for end := time.Now().Add(handoverTimeouts * ms.electionTimeout); time.Now().Before(end); {
			if leader := ms.replica.Status().Leader; leader == 0 || !ms.view().Removed(state.MemberID(leader)) {
				break
			}
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
			}
		}
		view := ms.view()
		if err := ms.machine.Flush(); err != nil {
			return fmt.Errorf("flush the members: %w", err)
		}
		ms.peers.SetMembership(membershipOf(view))
	}
}

// awaitForced waits until a member started with --force-new-cluster has removed the members that it
// knew at startup. Its log has diverged from theirs, so it must not acknowledge their entries. New
// members may be added meanwhile.
func (ms *membership) awaitForced(ctx context.Context) {
	if !ms.forceNew {
		return
	}
	known := func() (ids []uint64) {
		for _, p := range ms.peers.Status() {
			ids = append(ids, p.ID)
		}
		return ids
	}
	former := known()
	for ctx.Err() == nil && slices.ContainsFunc(known(), func(id uint64) bool { return slices.Contains(former, id) }) {
		select {
		case <-ctx.Done():
		case <-time.After(ms.tick):
		}
	}
}

// membershipOf returns the members and the removed members of a view.
func membershipOf(v *state.View) peer.Membership {
	ms := peer.Membership{Index: uint64(v.Index)}
	for _, one := range v.Members() {
		ms.Members = append(ms.Members, peer.Member{ID: uint64(one.ID), URLs: one.PeerURLs})
	}
	for _, id := range v.RemovedMembers() {
		ms.Removed = append(ms.Removed, uint64(id))
	}
	return ms
}
