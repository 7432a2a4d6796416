package member

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// survey combines what a leader knows of the members into the input of its tasks.
type survey struct {
	*node
	facts *facts
	works func(state.MemberID) bool // see assessor.works
}

// sound reports whether a member is neither known to be corrupt nor known to have a problem.
func (s survey) sound(view *state.View, id state.MemberID) bool {
	return !view.Corrupt(id) && s.works(id)
}

// caughtUp reports whether a member is sound, and is this leader or has caught up with it.
func (s survey) caughtUp(view *state.View, status *replica.Status, id state.MemberID) bool {
	return s.sound(view, id) && (id == s.self() || progressOf(status, uint64(id)).CaughtUp)
}

// voters returns the voters that respond.
func (s survey) voters(ctx context.Context) (all []leader.Voter) {
	view := s.view()
	facts := s.facts.askAll(ctx, view)
	status := s.replica.Status()
	for i, one := range view.Members() {
		if one.Learner || facts[i].Syncs == nil {
			continue
		}
		p := progressOf(status, uint64(one.ID))
		all = append(all, leader.Voter{
			ID: one.ID, Priority: facts[i].Priority, Syncs: *facts[i].Syncs,
			CaughtUp: s.caughtUp(view, status, one.ID), Synced: p.Match, Losses: p.Losses,
		})
	}
	return all
}

// members returns what this leader and the members that it reaches know of all members.
func (s survey) members(ctx context.Context) (all []leader.MemberHealth) {
	view, status := s.view(), s.replica.Status()
	facts := s.facts.askAll(ctx, view)
	for i, one := range view.Members() {
		id := uint64(one.ID)
		p := progressOf(status, id)
		all = append(all, leader.MemberHealth{
			ID: one.ID, Name: one.Name, Learner: one.Learner, Spare: facts[i].Spare, Unreached: unreachedByAll(facts, id),
			Answers:  slices.ContainsFunc(facts, func(f health.Facts) bool { return slices.Contains(f.Reaches, id) }),
			CaughtUp: p.ID == id && s.sound(view, one.ID) && learnerPosition(status, p).ReadyAutomatically(),
		})
	}
	return all
}

// unreachedByAll returns how long the member id has been unreachable from all responding members. The result is too
// short if a responder has restarted.
func unreachedByAll(facts []health.Facts, id uint64) time.Duration {
	var times []time.Duration
	for _, f := range facts {
		if f.Term > 0 { // it has responded
			times = append(times, f.Unreached[id])
		}
	}
	if len(times) == 0 {
		return 0
	}
	return slices.Min(times)
}

// quota returns the quota of a member and the size of its data. Both are 0 if it does not report them.
func (s survey) quota(ctx context.Context, id state.MemberID) (quota, size int64) {
	f, _ := s.facts.askBriefly(ctx, id)
	return f.Quota, f.Total
}

// disks asks the voters for their free space.
func (s survey) disks(ctx context.Context) leader.Disks {
	view, status := s.view(), s.replica.Status()
	caughtUp := func(id state.MemberID) bool { return s.caughtUp(view, status, id) }
	critical := s.facts.disks.alarm.incoming.critical.Swap(false)
	facts := s.facts.askAll(ctx, view)
	full, now := judgeFullDisks(view.Members(), facts, caughtUp)
	return leader.Disks{Full: full, Urgent: now || critical, Spare: spareOfQuorum(view.Members(), facts)}
}

// spareOfQuorum returns leader.Disks.Spare, judging by the voters that have reported theirs. If they are fewer than a quorum, each is needed.
func spareOfQuorum(members []state.Member, facts []health.Facts) *int64 {
	var spare []int64
	voters := 0
	for i, one := range members {
		if one.Learner {
			continue
		}
		voters++
		if facts[i].DiskSpare != nil {
			spare = append(spare, *facts[i].DiskSpare)
		}
	}
	if len(spare) == 0 {
		return nil
	}
	slices.Sort(spare)
	return &spare[max(0, len(spare)-(voters/2+1))]
}

// judgeFullDisks returns Full and Urgent of leader.Disks.
func judgeFullDisks(members []state.Member, facts []health.Facts, caughtUp func(state.MemberID) bool) (full []state.MemberID, now bool) {
	voters, well := 0, 0
	for i, one := range members {
		if one.Learner {
			continue
		}
		voters++
		switch {
		case facts[i].DiskFull:
			full = append(full, one.ID)
		case facts[i].Term > 0 && caughtUp(one.ID): // it has responded
			well++
		}
	}
	if well > voters/2 {
		return nil, false
	}
	return full, voters-len(full) <= voters/2
}

// leaderless returns how long the cluster had no leader before the given term, or 0 if that is unknown. It uses the
// shortest time reported, because a partitioned member reports too much. Members that restarted since report nothing.
func (s survey) leaderless(ctx context.Context, term state.Term) (least time.Duration) {
	for _, f := range s.facts.askAll(ctx, s.view()) {
		knows := f.Term == uint64(term) && f.Leaderless > 0
		if knows && (least == 0 || f.Leaderless < least) {
			least = f.Leaderless
		}
	}
	return least
}
