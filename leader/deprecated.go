package leader

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/state"
)

// Preferred is a Handover that only returns leadership to the voter with the highest priority.
//
// Deprecated: Use Handover.
type Preferred struct {
	*Autopilot
	Self state.MemberID

	// Voters returns what this leader knows of the voters that respond, itself included.
	Voters func(ctx context.Context) []Voter

	// Transfer transfers leadership to a voter.
	Transfer func(ctx context.Context, to state.MemberID) error

	// Observe receives the voters at each reading. Default: none.
	Observe func([]successor.Candidate)
}

// Run is the task that returns leadership. It does not depend on the setting autopilot.
func (p Preferred) Run(ctx context.Context, term state.Term) error {
	var last []Voter
	h := &Handover{Autopilot: p.Autopilot, Self: p.Self, Transfer: p.Transfer}
	h.Voters = func(ctx context.Context) []Voter {
		last = excludeLagging(p.Voters(ctx), last)
		return last
	}
	return h.runWithout(ctx, term, forSlowDisk, func(result *placement) {
		if p.Observe != nil {
			p.Observe(result.candidates)
		}
	})
}

// excludeLagging clears CaughtUp for the voters that have not synced what was committed at the last reading.
func excludeLagging(now, last []Voter) []Voter {
	now = slices.Clone(now)
	for i, v := range now {
		now[i].CaughtUp = v.CaughtUp && v.Synced >= findVoter(last, v.ID).Committed
	}
	return now
}

// SlowDisk is a Handover that only moves leadership away from a slow disk.
//
// Deprecated: Use Handover.
type SlowDisk struct {
	*Autopilot
	Self state.MemberID

	// Syncs returns how often a member has synced its log, and how long that took.
	Syncs func(ctx context.Context, id state.MemberID) (Syncs, error)

	// Transfer transfers leadership to a voter.
	Transfer func(ctx context.Context, to state.MemberID) error

	// Candidate returns what else is known of a voter. Default: nothing.
	Candidate func(id state.MemberID) successor.Candidate
}

// Run is the task that compares the disks.
func (d SlowDisk) Run(ctx context.Context, term state.Term) error {
	h := &Handover{Autopilot: d.Autopilot, Self: d.Self, Voters: d.voters, Transfer: d.Transfer}
	defer h.announce(move{})
	return h.runWithout(ctx, term, forPriority, func(result *placement) { h.announce(result.planned) })
}

// voters returns the voters that respond and may lead.
func (d SlowDisk) voters(ctx context.Context) []Voter {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	view := d.View()
	all := make([]Voter, len(view.Members()))
	var calls sync.WaitGroup
	for i, m := range view.Members() {
		if m.Learner || m.Witness || view.Corrupt(m.ID) {
			continue
		}
		var c successor.Candidate
		if d.Candidate != nil {
			c = d.Candidate(m.ID)
		}
		calls.Go(func() {
			if syncs, err := d.Syncs(ctx, m.ID); err == nil && !c.Unreachable {
				all[i] = Voter{ID: m.ID, Priority: c.Priority, CaughtUp: !c.Behind, Syncs: syncs, Synced: c.Match}
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(all, func(v Voter) bool { return v.ID == 0 })
}

// runWithout is like Run, but never transfers leadership for corruption or for the reason ignored. It calls observe
// after each poll of the voters.
func (h *Handover) runWithout(ctx context.Context, term state.Term, ignored reason, observe func(*placement)) error {
	p := placement{self: h.Self, ignored: ignored}
	for {
		h.Clock.Wait(ctx, readingInterval, nil)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		h.place(ctx, term, &p)
		observe(&p)
	}
}
