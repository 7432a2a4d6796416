package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/state"
)

// ErrRemoved is returned by Run when the cluster has removed the member.
var ErrRemoved = errors.New("this member was removed from the cluster")

// awaitRemoval returns ErrRemoved when the removal of this member from the
// cluster is confirmed.
func (m *Member) awaitRemoval(ctx context.Context) error {
	var retry <-chan time.Time // this member may apply its own removal in the meantime
	warned := 0
	for {
		late := false
		select {
		case <-ctx.Done():
			return nil
		case <-m.removalReported:
		case <-retry:
			late = true
		}
		var by []string
		reporters := map[uint64]uint64{}
		for _, p := range m.peers.Status() {
			if p.ReportsRemoval {
				reporters[p.ID] = cmp.Or(p.Successor, p.ID)
				by = append(by, fmt.Sprintf("%x", reporters[p.ID]))
			}
		}
		if removalConfirmed(m.replica.Status(), reporters) {
			m.o.Log.Warn("this member was removed from the cluster", "confirmed-by", by)
			return ErrRemoved
		}
		if late && len(by) > warned {
			warned = len(by)
			m.o.Log.Warn("some members report that this one was removed from the cluster, but too few voters confirm it: it keeps running; if it was removed, stop it and delete its data directory", "said-by", by)
		}
		retry = time.After(m.electionTimeout())
	}
}

// handoverTimeouts is how many election timeouts a removed leader has to transfer
// leadership.
const handoverTimeouts = 5

// updateMembership passes each change of the members to the peers, which
// disconnect removed members for good. So it first waits until the change is
// durable, and while a removed member leads, until that has transferred
// leadership.
func (m *Member) updateMembership(ctx context.Context) error {
	tick := time.NewTicker(m.o.Replica.Tick)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.applied.membersChanged:
		}
		for end := time.Now().Add(handoverTimeouts * m.electionTimeout()); time.Now().Before(end); {
			if leader := m.replica.Status().Leader; leader == 0 || !m.machine.View().Removed(state.MemberID(leader)) {
				break
			}
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
			}
		}
		view := m.machine.View()
		if err := m.machine.Flush(); err != nil {
			return fmt.Errorf("flush the members: %w", err)
		}
		m.peers.SetMembership(membershipOf(view))
	}
}
