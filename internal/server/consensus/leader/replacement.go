package leader

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Replacement replaces lost voters with spares, which are learners on standby.
//
// It changes one member at a time, and never how many votes a quorum needs. An odd number of
// voters has the same quorum as the even number below it. So with an odd number, it removes a lost
// voter, and with an even one, it promotes a spare. Each step is safe by itself and follows
// from the present members alone: after a crash, the next leader does what is left.
// docs/decisions/0026-autopilot.md compares this with other orders.
type Replacement struct {
	*Autopilot
	Self state.MemberID

	// Members returns what this leader knows of all members.
	Members func(ctx context.Context) []MemberHealth

	// Barrier returns once a quorum has confirmed that this member leads.
	Barrier func(ctx context.Context) error

	// Change proposes the removal or the promotion of a member.
	Change func(ctx context.Context, command state.Command) error
}

// MemberHealth is what the leader knows of a member at a moment.
type MemberHealth struct {
	ID       state.MemberID
	Name     string // empty: it has never started
	Learner  bool
	Answers  bool          // at least one member can reach it
	CaughtUp bool          // it has enough of the leader's log to be promoted, and its data is right
	Spare    time.Duration // if not 0, this learner replaces a voter that is unreachable for that long

	// Unreached is how long the member has been unreachable from all others, including earlier terms; 0 if unknown.
	Unreached time.Duration
}

const (
	replacementInterval = time.Second     // time between checks of the members
	steadyTime          = 3 * time.Second // how long a spare must have been ready before it is used
)

// observedMember is a member with how long its condition has lasted. A pause of the leader does not
// count.
type observedMember struct {
	MemberHealth
	silent time.Duration // how long it has not responded
	ready  time.Duration // how long it has been eligible for promotion
}

// Run is the task that replaces members.
func (r Replacement) Run(ctx context.Context, term state.Term) error {
	var last []observedMember
	look := func(passed time.Duration) replacement {
		last = observeMembers(last, r.Members(ctx), passed)
		step := nextReplacement(last, r.Self)
		r.plan(Replace, step.lost.ID, step.plan())
		return step
	}
	return r.every(ctx, replacementInterval, func() {
		for step := look(replacementInterval); step.due; step = look(0) { // the promotion follows the removal at once
			// If another voter has just been lost as well, the removal would wait in the log, and could later be
			// committed with the vote of the very member that it removes. So a quorum has to answer first.
			if err := r.Barrier(ctx); err != nil {
				return
			}
			if step = look(0); !step.due || !r.take(ctx, term, step) {
				return
			}
		}
	}, Replace)
}

// observeMembers adds the time that has passed to what was observed before.
func observeMembers(before []observedMember, now []MemberHealth, passed time.Duration) []observedMember {
	known := map[state.MemberID]observedMember{}
	for _, m := range before {
		known[m.ID] = m
	}
	var all []observedMember
	for _, h := range now {
		m := observedMember{MemberHealth: h}
		if !h.Answers {
			m.silent = max(known[h.ID].silent+passed, h.Unreached)
		}
		if h.Learner && h.Answers && h.CaughtUp && h.Spare > 0 {
			m.ready = known[h.ID].ready + passed
		}
		all = append(all, m)
	}
	return all
}

// replacement is the next step to replace a member.
type replacement struct {
	lost  observedMember // the voter to remove; zero if no removal is needed
	spare observedMember // the spare to promote; zero if none is ready
	due   bool           // the step should be taken now
}

// nextReplacement returns the next step in replacing a lost voter. It is a pure function.
func nextReplacement(members []observedMember, self state.MemberID) (r replacement) {
	voters := 0
	for _, m := range members {
		switch {
		case m.Learner:
			if m.ready >= steadyTime && (r.spare.ID == 0 || m.Spare < r.spare.Spare) {
				r.spare = m
			}
			continue
		case m.ID != self && m.Name != "" && m.silent > r.lost.silent:
			r.lost = m
		}
		voters++
	}
	if voters%2 == 0 && r.spare.ID != 0 {
		return replacement{spare: r.spare, due: true}
	}
	r.due = r.lost.ID != 0 && r.spare.ID != 0 && r.lost.silent >= r.spare.Spare
	return r
}

// plan returns the step in words, or "" if there is none.
func (r replacement) plan() string {
	if r.lost.ID == 0 || r.spare.ID == 0 || r.lost.silent < steadyTime {
		return ""
	}
	return fmt.Sprintf("%s has not responded for %v; %s replaces it in %v", r.lost.Name, r.lost.silent, r.spare.Name, max(0, r.spare.Spare-r.lost.silent))
}

// take removes the lost voter or promotes the spare, and reports whether it succeeded.
func (r Replacement) take(ctx context.Context, term state.Term, step replacement) bool {
	action, title, text := Promote, step.spare.Name+" gets a vote", "It was a spare, and the number of voting members was even."
	command := state.Command{Kind: state.MemberPromote, Term: term, Request: &pb.MemberPromoteRequest{ID: uint64(step.spare.ID)}}
	if step.lost.ID != 0 {
		action, title = Replace, fmt.Sprintf("%s replaces %s", step.spare.Name, step.lost.Name)
		text = fmt.Sprintf("%s had not responded for %v.", step.lost.Name, step.lost.silent)
		command = state.Command{Kind: state.MemberRemove, Term: term, Request: &pb.MemberRemoveRequest{ID: uint64(step.lost.ID)}}
	}
	if err := r.Change(ctx, command); err != nil {
		if ctx.Err() == nil {
			r.Log.Warn("autopilot: could not replace a member; retrying", "action", action, "error", err)
		}
		return false
	}
	r.did(ctx, term, action, title, text)
	return true
}
