package leader

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/state"
)

// Preferred returns leadership to the voter with the highest priority, for example the one next
// to the clients that write. It moves leadership only to a voter that has been ready for a while, so
// that writes do not wait for it.
type Preferred struct {
	*Autopilot
	Self state.MemberID

	// Voters returns what this leader knows of the voters that answer, itself included.
	Voters func(ctx context.Context) []Voter

	// Transfer transfers leadership to a voter.
	Transfer func(ctx context.Context, to state.MemberID) error

	// Observe receives the voters in each interval, for other hand-overs. Default: none.
	Observe func([]successor.Candidate)
}

// Voter is a member that can lead.
type Voter struct {
	ID       state.MemberID
	Priority int
	CaughtUp bool // it has the leader's log, and its data are right
	Syncs    Syncs

	Synced, Committed uint64 // the last entry on its disk, and of all, as the leader knows

	Losses int // how often in succession it has lost leadership recently
}

const (
	preferredInterval = time.Second
	preferredSteady   = 3           // successive intervals in which the voter must have been ready
	preferredPause    = time.Minute // after a transfer that has failed
)

// steadyIntervals returns for how many intervals a voter must have been ready. That grows fourfold each time
// it loses leadership again, up to about a quarter of an hour, so that a crash loop causes few elections.
func steadyIntervals(losses int) int { return preferredSteady << (2 * min(max(losses-1, 0), 4)) }

// Run is the task that returns leadership. It obeys the operator, so it does not depend on
// the setting autopilot.
func (p Preferred) Run(ctx context.Context, _ state.Term) error {
	var earlier [][]Voter // as many readings as make one interval of SlowDisk, so that both judge a disk alike
	var candidate state.MemberID
	ready := 0
	for {
		p.Clock.Wait(ctx, preferredInterval, nil)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		now := p.Voters(ctx)
		all := candidates(now, earlier, p.Self)
		earlier = slices.Insert(earlier[:min(len(earlier), int(diskInterval/preferredInterval)-1)], 0, now)
		if p.Observe != nil {
			p.Observe(all)
		}
		to := preferredVoter(all, findVoter(now, p.Self))
		if to != candidate {
			candidate, ready = to, 0
		}
		if ready++; to == 0 || ready < steadyIntervals(findVoter(now, to).Losses) || p.movedRecently() {
			continue // the operator has moved it elsewhere by hand, or SlowDisk knows better
		}
		ready = 0
		err := p.Transfer(ctx, to)
		if err == nil {
			p.Log.Info("returned leadership to the preferred member", "member", nameOf(p.View(), to))
		} else if ctx.Err() == nil { // otherwise the term is over
			p.Log.Warn("could not return leadership to the preferred member; retrying", "member", nameOf(p.View(), to), "after", preferredPause, "error", err)
			p.Clock.Wait(ctx, preferredPause, nil)
			earlier = nil
		}
	}
}

// preferredVoter returns the best successor if it has a higher priority than the leader and is ready to lead.
// Otherwise it returns 0.
func preferredVoter(all []successor.Candidate, leader Voter) state.MemberID {
	best, ok := successor.Best(all)
	if !ok || best.Priority <= leader.Priority || best.Behind || successor.Slow(best, all) {
		return 0
	}
	return state.MemberID(best.ID)
}

// candidates compares the voters with earlier readings, the newest first. A follower is behind unless it was
// there in the last interval too, and has synced what was committed then. That excludes one whose disk hangs.
func candidates(now []Voter, earlier [][]Voter, leader state.MemberID) (all []successor.Candidate) {
	for _, v := range now {
		c := successor.Candidate{ID: uint64(v.ID), Traits: successor.Traits{Priority: v.Priority}, Match: v.Synced, Behind: v.ID != leader}
		for age, reading := range earlier {
			then := findVoter(reading, v.ID)
			if then.ID == 0 {
				break
			}
			if age == 0 && v.CaughtUp && v.Synced >= then.Committed {
				c.Behind = false
			}
			c.Disk = diskBetween(then.Syncs, v.Syncs)
		}
		all = append(all, c)
	}
	return all
}

// findVoter returns the voter with an ID, or the zero value.
func findVoter(all []Voter, id state.MemberID) Voter {
	if i := slices.IndexFunc(all, func(v Voter) bool { return v.ID == id }); i >= 0 {
		return all[i]
	}
	return Voter{}
}
