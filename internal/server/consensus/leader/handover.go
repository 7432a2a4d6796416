package leader

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/successor"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Handover decides when a leader hands over, and to which voter. The reasons, in the order of their precedence, are:
//
//   - The member stops (Leave), or its data is corrupt.
//   - An operator requests it (Move). For an hour afterwards, the last two reasons do not apply.
//   - The leader's disk is slow. Such a transfer also suspends the last two reasons for an hour.
//   - Another voter has a higher priority.
//
// Tasks do not run on a witness or before recovery, and their proposals wait for the disk. So package replica hands
// over by itself if the leader is a witness, was removed, or has a disk that hangs. It ranks the voters by Traits.
//
// Handover waits only in Clock and in the functions below, so a simulation can run it.
type Handover struct {
	*Autopilot
	Self state.MemberID
	Tick time.Duration // polling interval for corruption, and for a successor in Leave

	// Voters returns what this leader knows of the voters that respond, itself included.
	Voters func(ctx context.Context) []Voter

	// Succession returns the status of the replica. It must not block.
	Succession func() Succession

	// Connected reports whether another member can be reached. It must not block.
	Connected func(id state.MemberID) bool

	// Transfer transfers leadership to a voter.
	Transfer func(ctx context.Context, to state.MemberID) error

	// Notify makes a voter call Chosen, if it can be reached soon.
	Notify func(ctx context.Context, to state.MemberID)

	candidates atomic.Pointer[[]successor.Candidate] // the voters at the last reading, in any term
}

// Succession is the part of the replica's status that a leadership transfer needs.
type Succession struct {
	Term      state.Term // the term in which this member leads; 0 if it does not
	Voters    []uint64
	Successor uint64 // the best voter by successor.Best; 0: none is known to be active
}

// Run is the task that transfers leadership if this member is corrupt, its disk is slow, or another voter has a
// higher priority.
func (h *Handover) Run(ctx context.Context, term state.Term) error {
	p := placement{self: h.Self}
	due := h.Clock.Now().Add(readingInterval)
	for {
		h.leaveIfCorrupt(ctx)
		h.Clock.Wait(ctx, max(min(h.Tick, due.Sub(h.Clock.Now())), 0), nil)
		if ctx.Err() != nil {
			h.announce(move{})
			return ctx.Err()
		}
		if now := h.Clock.Now(); !now.Before(due) {
			due = now.Add(readingInterval) // set before place, which may wait for an unresponsive member
			h.place(ctx, term, &p)
			h.announce(p.planned)
		}
	}
}

// place reads the status of the voters once, and transfers leadership if p decides so.
func (h *Handover) place(ctx context.Context, term state.Term, p *placement) {
	voters := h.Voters(ctx)
	if ctx.Err() != nil {
		return // the list of voters may be incomplete
	}
	next := p.decide(reading{
		now: h.Clock.Now(), view: h.View(), voters: voters, sinceMove: h.sinceMove(), autopilotOff: h.Settings().Off,
	})
	h.candidates.Store(new(p.candidates))

	switch next.reason {
	case forSlowDisk:
		h.leaveSlowDisk(ctx, term, next)
	case forPriority:
		name := nameOf(h.View(), next.to)
		err := h.Transfer(ctx, next.to)
		if err == nil {
			h.Log.Info("returned leadership to the preferred member", "member", name)
		} else if ctx.Err() == nil { // otherwise the term is over
			h.Log.Warn("could not return leadership to the preferred member; retrying",
				"member", name, "after", preferredPause, "error", err)
			p.preferredFailed(h.Clock.Now())
		}
	}
}

// leaveSlowDisk transfers leadership away from a slow disk. It records the transfer first, so that the next leader
// does not make another one within moveLeaderPause.
func (h *Handover) leaveSlowDisk(ctx context.Context, term state.Term, m move) {
	title, text := h.moveTitle(m.to), h.compareDisks(m)
	err := h.record(ctx, term, MoveLeader, title, text)
	if err == nil {
		err = h.Transfer(ctx, m.to)
		if err == nil || ctx.Err() != nil { // a successful transfer ends the term, which cancels ctx
			h.count(MoveLeader, title, text)
			return
		}
	}
	if ctx.Err() == nil {
		h.Log.Warn("autopilot: could not move leadership away from a slow disk", "error", err)
	}
}

// announce publishes a planned move away from a slow disk. The zero value withdraws it.
func (h *Handover) announce(m move) {
	text := ""
	if m.to != 0 {
		text = fmt.Sprintf("%s is going to lead in %v. %s", nameOf(h.View(), m.to), m.dueIn, h.compareDisks(m))
	}
	h.plan(MoveLeader, h.Self, text)
}

func (h *Handover) compareDisks(m move) string {
	view := h.View()
	return fmt.Sprintf("The disk of %s takes %v for a write, that of %s %v.",
		nameOf(view, h.Self), m.ownSync.Round(time.Millisecond), nameOf(view, m.to), m.otherSync.Round(time.Millisecond))
}

// leaveIfCorrupt hands over if this member is corrupt, because its decisions would be based on wrong data.
func (h *Handover) leaveIfCorrupt(ctx context.Context) {
	if !h.View().Corrupt(h.Self) {
		return
	}
	if err := h.Leave(ctx); err != nil && ctx.Err() == nil {
		h.Log.Warn("could not transfer leadership", "error", err)
	}
}

// Leave transfers leadership to the best successor. It does nothing if this member does not lead, or if no other voter
// is suitable. It does not depend on Run.
func (h *Handover) Leave(ctx context.Context) error {
	suitable := func(id uint64) bool {
		t := h.Traits(id)
		return id != uint64(h.Self) && t.MayLead() && !t.Unreachable
	}
	for {
		s := h.Succession()
		if s.Term == 0 || !slices.ContainsFunc(s.Voters, suitable) {
			return nil
		}
		if s.Successor != 0 && suitable(s.Successor) {
			err := h.Transfer(ctx, state.MemberID(s.Successor))
			if err == nil {
				h.Log.Info("transferred leadership", "to", fmt.Sprintf("%x", s.Successor))
			}
			return err
		}
		// A new leader does not know yet which followers are active.
		h.Clock.Wait(ctx, h.Tick, nil)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// Move transfers leadership at an operator's request. For moveLeaderPause afterwards, priorities and slow disks cause
// no further transfer. Move does not depend on Run.
func (h *Handover) Move(ctx context.Context, to state.MemberID) error {
	s := h.Succession()
	if s.Term != 0 && to != h.Self && slices.Contains(s.Voters, uint64(to)) && h.Traits(uint64(to)).MayLead() {
		h.Obey(ctx, s.Term, to)
		h.Notify(ctx, to)
	}
	return h.Transfer(ctx, to)
}

// Traits returns what this member knows of a voter apart from its log. It does not block.
func (h *Handover) Traits(id uint64) successor.Traits {
	var last []successor.Candidate
	if all := h.candidates.Load(); all != nil {
		last = *all
	}
	c := findCandidate(last, state.MemberID(id))
	addRoles(&c, h.View())
	c.Unreachable = id != uint64(h.Self) && !h.Connected(state.MemberID(id))
	return c.Traits
}
