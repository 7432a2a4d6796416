package member

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

// electionTimeout is the time without a heartbeat after which followers start an
// election.
func (m *Member) electionTimeout() time.Duration {
	return m.o.Replica.Tick * time.Duration(cmp.Or(m.o.Replica.Core.ElectionTicks, 10))
}

// traits returns what this member knows of a voter for the choice of a successor. It does not block.
func (m *Member) traits(id uint64) successor.Traits { return m.candidate(state.MemberID(id)).Traits }

// candidate returns a voter as this leader last saw it.
func (m *Member) candidate(id state.MemberID) successor.Candidate {
	c := successor.Candidate{ID: uint64(id)}
	if all := m.candidates.Load(); all != nil {
		if i := slices.IndexFunc(*all, func(one successor.Candidate) bool { return one.ID == c.ID }); i >= 0 {
			c = (*all)[i]
		}
	}
	c.Witness, c.Corrupt = m.isWitness(id), m.View().Corrupt(id)
	c.Unreachable = c.ID != m.o.ID && !m.connected(c.ID)
	return c
}

// TransferLeadership transfers leadership to the best successor. It does nothing if this
// member does not lead, or if no other voter is suitable.
func (m *Member) TransferLeadership(ctx context.Context) error {
	tick := time.NewTicker(m.o.Replica.Tick)
	defer tick.Stop()
	for {
		s := m.replica.Status()
		suitable := func(id uint64) bool {
			t := m.traits(id)
			return id != m.o.ID && t.MayLead() && !t.Unreachable
		}
		if s.Role != replica.Leader || !slices.ContainsFunc(s.Voters, suitable) {
			return nil
		}
		if to := s.Successor; to != 0 && suitable(to) {
			err := m.transferLeader(ctx, state.MemberID(to))
			if err == nil {
				m.o.Log.Info("transferred leadership", "to", fmt.Sprintf("%x", to))
			}
			return err
		}
		// A new leader does not know yet which followers are active.
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// transferIfCorrupt transfers leadership when this member is found to be corrupt,
// because its decisions would be based on wrong data.
func (m *Member) transferIfCorrupt(ctx context.Context, _ state.Term) error {
	tick := time.NewTicker(m.o.Replica.Tick)
	defer tick.Stop()
	for {
		if m.View().Corrupt(state.MemberID(m.o.ID)) {
			if err := m.TransferLeadership(ctx); err != nil && ctx.Err() == nil {
				m.o.Log.Warn("could not transfer leadership", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}
