package leader

import (
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/consensus/successor"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Voter is what a leader knows of a voter.
type Voter struct {
	ID       state.MemberID
	Priority int
	CaughtUp bool // as successor.Commits defines it
	Syncs    Syncs

	Synced uint64 // the last entry on the voter's disk

	Losses int // how often in succession the voter has lost leadership recently
}

// Syncs is the number and total duration of a member's log syncs since it started.
type Syncs = health.Syncs

const (
	readingInterval = time.Second // time between two readings (polls of the voters' status)

	preferredSteady = 3           // successive readings in which a preferred voter must have been ready
	preferredPause  = time.Minute // retry delay after a transfer to a preferred voter has failed

	diskReadings  = 10 // readings over which the speed of a disk is measured
	slowIntervals = 6  // successive measurements in which the leader's disk must have been slow
	diskInterval  = diskReadings * readingInterval

	moveLeaderPause = time.Hour // how long leadership stays after an operator or a slow disk has moved it
)

// reason is why a healthy leader transfers leadership.
type reason uint8

const (
	// forSlowDisk: the leader's disk is slow, and that of another voter is much faster. Each write waits for the
	// leader's disk, but only for the fastest majority of the others.
	forSlowDisk reason = iota + 1

	// forPriority: another voter has a higher priority, for example the one next to the clients that write. It must
	// have been ready for a while, so that writes do not wait for it.
	forPriority
)

// move is a decision to transfer leadership to another voter. The zero value means no transfer.
type move struct {
	to     state.MemberID
	reason reason

	// Only for forSlowDisk.
	dueIn              time.Duration // time until the transfer; 0: now
	ownSync, otherSync time.Duration // the mean duration of a sync at the leader, and at its successor
}

// reading is what a leader knows at one moment.
type reading struct {
	now          time.Time
	view         *state.View
	voters       []Voter       // the voters that respond, including the leader
	sinceMove    time.Duration // time since an operator or a slow disk last moved leadership, in any term
	autopilotOff bool
}

// placement decides whether a working leader hands over. It lasts for one term, and is a function of its readings: it
// has no clock and does no I/O. It counts readings, not time, so that a pause of the leader does not make a
// condition steady.
type placement struct {
	self state.MemberID

	readings   int
	earlier    [][]Voter             // the last diskReadings readings, the newest first
	candidates []successor.Candidate // the voters at the last reading

	slowFor int  // successive measurements in which the leader's disk was slow
	planned move // the move that follows if the leader's disk stays slow

	preferred state.MemberID // the voter that should lead by its priority; 0: the leader
	readyFor  int            // successive readings in which preferred was the same voter
	retryAt   time.Time      // until then, readings do not count for readyFor
}

// decide records a reading, and returns the leadership transfer that is due, if any. It is called once per
// readingInterval.
func (p *placement) decide(r reading) move {
	p.candidates = candidates(r.voters, p.earlier, p.self)
	for i := range p.candidates {
		addRoles(&p.candidates[i], r.view)
	}
	p.earlier = slices.Insert(p.earlier[:min(len(p.earlier), diskReadings-1)], 0, r.voters)
	p.readings++

	pinned := r.sinceMove < moveLeaderPause
	disk := p.judgeDisks(pinned || r.autopilotOff)
	if disk.to != 0 {
		return disk
	}
	// Priorities are explicit configuration, so they apply even if the autopilot is off.
	return p.judgePriorities(r, pinned)
}

// judgeDisks returns a leadership transfer once the leader's disk has been slow for slowIntervals consecutive,
// non-overlapping measurements. stay suppresses the transfer.
func (p *placement) judgeDisks(stay bool) move {
	if p.readings%diskReadings != 0 || p.readings <= diskReadings {
		return move{}
	}
	to := fasterMember(p.candidates, p.self)
	if to == 0 || stay {
		p.slowFor, p.planned = 0, move{}
		return move{}
	}
	p.slowFor++
	next := move{
		to: to, reason: forSlowDisk, dueIn: time.Duration(slowIntervals-p.slowFor) * diskInterval,
		ownSync: findCandidate(p.candidates, p.self).Disk.Mean, otherSync: findCandidate(p.candidates, to).Disk.Mean,
	}
	if next.dueIn > 0 {
		p.planned = next
		return move{}
	}
	p.slowFor, p.planned = 0, move{}
	return next
}

// judgePriorities returns a leadership transfer once a voter with a higher priority has been ready for steadyIntervals
// readings. stay suppresses the transfer.
func (p *placement) judgePriorities(r reading, stay bool) move {
	to := preferredVoter(p.candidates, findVoter(r.voters, p.self))
	if !r.now.After(p.retryAt) {
		to = 0
	}
	if to != p.preferred {
		p.preferred, p.readyFor = to, 0
	}
	p.readyFor++
	if to == 0 || stay || p.readyFor < steadyIntervals(findVoter(r.voters, to).Losses) {
		return move{}
	}
	p.readyFor = 0
	return move{to: to, reason: forPriority}
}

// preferredFailed records that a transfer to a higher-priority voter has failed. Writes stall during each attempt, so
// the next attempt waits for preferredPause.
func (p *placement) preferredFailed(now time.Time) { p.retryAt = now.Add(preferredPause) }

// steadyIntervals returns for how many readings a voter must have been ready. That grows fourfold each time
// it loses leadership again, up to about a quarter of an hour, so that a crash loop causes few elections.
func steadyIntervals(losses int) int { return preferredSteady << (2 * min(max(losses-1, 0), 4)) }

// preferredVoter returns the best successor if it has a higher priority than the leader and is ready to lead.
// Otherwise it returns 0.
func preferredVoter(all []successor.Candidate, leader Voter) state.MemberID {
	best, ok := successor.Best(all)
	if !ok || best.Priority <= leader.Priority || best.Behind || successor.Slow(best, all) {
		return 0
	}
	return state.MemberID(best.ID)
}

// fasterMember returns the best successor among the members whose disks are much faster than the leader's. It returns 0
// if there is none, or if the leader's disk is not slow.
func fasterMember(all []successor.Candidate, leader state.MemberID) state.MemberID {
	own := findCandidate(all, leader)
	if !successor.Slow(own, all) {
		return 0
	}
	notFaster := func(c successor.Candidate) bool { return !c.Disk.MuchFaster(own.Disk) }
	best, _ := successor.Best(slices.DeleteFunc(slices.Clone(all), notFaster))
	return state.MemberID(best.ID)
}

// candidates compares the voters with earlier readings, the newest first. A follower that was missing from the last
// reading counts as behind, because the speed of its disk is not known yet.
func candidates(now []Voter, earlier [][]Voter, leader state.MemberID) (all []successor.Candidate) {
	for _, v := range now {
		c := successor.Candidate{ID: uint64(v.ID), Match: v.Synced, Behind: v.ID != leader}
		c.Priority = v.Priority
		for age, voters := range earlier {
			then := findVoter(voters, v.ID)
			if then.ID == 0 {
				break
			}
			if age == 0 && v.CaughtUp {
				c.Behind = false
			}
			c.Disk = diskBetween(then.Syncs, v.Syncs)
		}
		all = append(all, c)
	}
	return all
}

// addRoles sets the traits that keep a voter from leading.
func addRoles(c *successor.Candidate, view *state.View) {
	member, _ := view.Member(state.MemberID(c.ID))
	c.Witness, c.Corrupt = member.Witness, view.Corrupt(state.MemberID(c.ID))
}

// diskBetween describes the syncs between two readings.
func diskBetween(before, now Syncs) successor.Disk {
	if now.Count <= before.Count { // there were no syncs, or the member has restarted
		return successor.Disk{}
	}
	return successor.Disk{Syncs: now.Count - before.Count, Mean: before.Until(now)}
}

// findVoter returns the voter with an ID, or the zero value.
func findVoter(all []Voter, id state.MemberID) Voter {
	if i := slices.IndexFunc(all, func(v Voter) bool { return v.ID == id }); i >= 0 {
		return all[i]
	}
	return Voter{}
}

// findCandidate returns the candidate with an ID. If there is none, only ID is set in the result.
func findCandidate(all []successor.Candidate, id state.MemberID) successor.Candidate {
	if i := slices.IndexFunc(all, func(c successor.Candidate) bool { return c.ID == uint64(id) }); i >= 0 {
		return all[i]
	}
	return successor.Candidate{ID: uint64(id)}
}
