package member

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// checkDropped returns an error if another member has continued without this one, but the removal
// is not confirmed, as after --force-new-cluster. The dropped members may still be a majority of
// their old membership. They would then form a second cluster, and clients would use both. The
// check passes if any other voter accepts this member, which then belongs to a running cluster.
func (ms *membership) checkDropped(ctx context.Context) error {
	if ms.peers == nil || ms.replica.Incarnation() == 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ms.electionTimeout) // responses end the wait early
	defer cancel()
	type response struct {
		id   uint64
		name string
		urls []string
		err  error
	}
	responses, asked := make(chan response), 0
	for _, one := range ms.view().Members() {
		if uint64(one.ID) == ms.id || one.Learner {
			continue
		}
		asked++
		go func() {
			_, err := ms.peers.Probe(ctx, uint64(one.ID), one.PeerURLs)
			responses <- response{uint64(one.ID), fmt.Sprintf("%s (%s)", one.Name, strings.Join(one.PeerURLs, ",")),
				one.PeerURLs, err}
		}()
	}
	reporters := map[uint64]uint64{}
	by, accepted := response{}, false
	for range asked {
		r := <-responses
		if r.err == nil {
			accepted = true
			cancel() // the others do not matter
		}
		if refused := (*peer.Refused)(nil); errors.As(r.err, &refused) && refused.Reason == peer.Removed {
			reporters[r.id], by = r.id, r
			if s := (*peer.SuccessorError)(nil); errors.As(r.err, &s) {
				reporters[r.id] = s.ID
			}
		}
	}
	if accepted || by.id == 0 || removalConfirmed(ms.replica.Status(), reporters) {
		return nil
	}
	return &AccidentError{Dropped, by.name + " has continued without this member", by.urls}
}

// removalConfirmed reports whether this member was certainly removed. reporters maps the ID of each
// member whose address reports the removal to the ID of the responder: that member, or its
// successor at the address.
func removalConfirmed(s *replica.Status, reporters map[uint64]uint64) bool {
	if len(s.Voters) == 0 {
		return len(reporters) > 0 // this member has no data yet, so nothing can be lost
	}
	says, counted := map[uint64]bool{}, map[uint64]bool{}
	for _, id := range s.Voters {
		if by := reporters[id]; by != 0 && !counted[by] {
			says[id], counted[by] = true, true
		}
	}
	return s.RemovalConfirmed(func(id uint64) bool { return says[id] })
}
