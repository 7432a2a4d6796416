package member

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// callReach is a call to any member. Request: a list of addresses as JSON. Response: those of them
// at which the member reaches the caller. Versions that do not know the call return an error.
const callReach = "reach"

// reachMax is the number of addresses that are tried for one call.
const reachMax = 32

// reachability finds out at which addresses members can be reached.
type reachability struct{ *node }

// reachedAt returns at which of the addresses other members reach this one. If there are no others, this
// member tries them itself.
func (r reachability) reachedAt(ctx context.Context, addresses []string) []string {
	if r.peers == nil {
		return nil
	}
	members := r.view().Members()
	if len(members) == 1 {
		return r.reach(ctx, r.id, addresses)
	}
	request, err := json.Marshal(addresses)
	if err != nil {
		return nil
	}
	var calls sync.WaitGroup
	responses := make([][]string, len(members))
	for i, other := range members {
		if other.ID == r.self() {
			continue
		}
		calls.Go(func() {
			if body, err := r.call(ctx, other.ID, callReach, request); err == nil {
				_ = json.Unmarshal(body, &responses[i]) // a malformed response counts as empty
			}
		})
	}
	calls.Wait()
	return slices.Concat(responses...)
}

func (r reachability) handleReach(ctx context.Context, from uint64, body []byte) ([]byte, error) {
	var addresses []string
	if err := json.Unmarshal(body, &addresses); err != nil {
		return nil, err
	}
	return json.Marshal(r.reach(ctx, from, addresses[:min(len(addresses), reachMax)]))
}

// reach returns the addresses at which a member answers.
func (r reachability) reach(ctx context.Context, id uint64, addresses []string) []string {
	var probes sync.WaitGroup
	answers := make([]bool, len(addresses))
	for i, address := range addresses {
		probes.Go(func() {
			_, err := r.peers.Probe(ctx, id, []string{address})
			answers[i] = err == nil
		})
	}
	probes.Wait()
	reached := []string{}
	for i, address := range addresses {
		if answers[i] {
			reached = append(reached, address)
		}
	}
	return reached
}

// Probe opens a new connection to another member, and returns its error.
func (m *Member) Probe(ctx context.Context, other state.Member) error {
	if m.peers == nil {
		return nil
	}
	_, err := m.peers.Probe(ctx, uint64(other.ID), other.PeerURLs)
	return err
}
