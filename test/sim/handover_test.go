//go:build process

package sim

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const returnsToPreferred = "leadership returns to the preferred member"

// newHandover returns what decides the hand-overs of a process. Its task runs only in worlds with placement.
func (m *member) newHandover() *leader.Handover {
	a := leader.NewAutopilot(nil)
	a.View, a.Clock, a.Log = m.state.View, laterClock{leaderCluster{m}}, slog.New(slog.DiscardHandler)
	a.Propose = m.recordEvent
	return &leader.Handover{
		Autopilot: a, Self: state.MemberID(m.id), Tick: m.w.tick,
		Voters: m.voters, Succession: m.succession, Transfer: m.transferLeader, Notify: m.notifyChosen,
		Connected: func(id state.MemberID) bool { return !m.w.network.cut[link{m.id, uint64(id)}] },
	}
}

// laterClock is long after the epoch, which the autopilot takes for the time of an event that never happened.
type laterClock struct{ leaderCluster }

func (c laterClock) Now() time.Time { return c.leaderCluster.Now().AddDate(1, 0, 0) }

func (m *member) voters(context.Context) []leader.Voter {
	all := []leader.Voter{{ID: state.MemberID(m.id), Priority: m.priority, Syncs: m.syncs}}
	for _, p := range m.r.Status().Progress {
		if o := m.w.member(p.ID); !p.Learner && m.reaches(o) {
			all = append(all, leader.Voter{
				ID: state.MemberID(p.ID), Priority: o.priority, Syncs: o.syncs,
				CaughtUp: p.CaughtUp, Synced: p.Match, Losses: p.Losses,
			})
		}
	}
	return all
}

func (m *member) succession() leader.Succession {
	s := m.r.Status()
	if s.Role != replica.Leader {
		return leader.Succession{}
	}
	return leader.Succession{Term: state.Term(s.Term), Voters: s.Voters, Successor: s.Successor}
}

// requested is the key of a context value. It marks the hand-overs that the task has not started.
type requested struct{}

func (m *member) transferLeader(ctx context.Context, to state.MemberID) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	target := m.w.member(uint64(to))
	switch {
	case ctx.Value(requested{}) != nil:
	case target.witness:
		m.w.fail("%v decides that a witness should lead", m)
	case target.priority > m.priority:
		m.w.mark(returnsToPreferred)
	default:
		m.w.mark("leadership leaves a slow disk")
	}
	call := m.step.TransferLeader(target.id)
	m.scheduleRound()
	m.await(ctx, func() bool { _, _, done := call.Outcome(); return done })
	if _, err, done := call.Outcome(); done {
		return err
	}
	call.Cancel()
	return ctx.Err()
}

func (m *member) notifyChosen(ctx context.Context, to state.MemberID) {
	if ctx.Err() != nil {
		return
	}
	target, responded := m.w.member(uint64(to)), false
	m.w.network.pass(m, target, func() {
		target.handover.Chosen()
		m.w.network.pass(target, m, func() {
			responded = true
			m.resumeCoroutines()
		})
	})
	m.await(m.withTimeout(ctx, 3*time.Second), func() bool { return responded })
}

// recordEvent proposes a cluster event.
func (m *member) recordEvent(ctx context.Context, c state.Command) error {
	if m.w.eventsFail {
		return context.DeadlineExceeded
	}
	if _, limited := ctx.Deadline(); limited { // by the real clock, on which a run must not depend
		ctx = m.withTimeout(m.ctx, time.Second)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	o := m.w.record(&client{w: m.w, id: 1002}, opEvent, m)
	o.request, o.principal, o.term = c.Request, state.Cluster, uint64(c.Term)
	o.pending = m.step.Propose(o.encode())
	m.watch(o)
	return m.awaitCommand(ctx, o)
}

// withTimeout returns a context that ends after a simulated time.
func (m *member) withTimeout(ctx context.Context, d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	m.later(d, func() {
		cancel()
		m.resumeCoroutines()
	})
	return ctx
}

// request starts a hand-over on behalf of an operator. It calls done with the result, unless the process ends first.
func (m *member) request(mark string, handOver func(context.Context) error, done func(error)) {
	if !m.up || m.paused || m.witness {
		return
	}
	m.w.mark(mark)
	process := m.ctx
	ctx := m.withTimeout(context.WithValue(process, requested{}, true), 5*time.Second)
	m.startCoroutine(func() {
		if err := handOver(ctx); process.Err() == nil {
			done(err)
		}
	})
}

// moveLeader does what the command move-leader does.
func (m *member) moveLeader(to *member, done func(error)) {
	move := func(ctx context.Context) error { return m.handover.Move(ctx, state.MemberID(to.id)) }
	m.request("an operator moves leadership", move, done)
}

// leave does what a server does before it stops.
func (m *member) leave(done func(error)) { m.request("a leader leaves", m.handover.Leave, done) }

// expectLeader returns a function that checks the result of a hand-over.
func (w *world) expectLeader(want *member) func(error) {
	return func(err error) {
		if got := w.nemesis.leader(); err != nil || got != want {
			w.fail("%v leads after a hand-over to %v, which has returned %v", got, want, err)
		}
		w.mark("hand-over succeeded")
	}
}

// TestMoveLeaderSeeds moves leadership away from the preferred member. It must not be returned: neither if no
// event records the move, nor after a restart, which the chosen member's memory does not survive.
func TestMoveLeaderSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(35 * time.Second)
		w.placement = true
		w.eventsFail = w.seed/2%2 == 0
		w.after(5*time.Second, func() {
			preferred, chosen := w.nemesis.leader(), w.anyFollower()
			preferred.priority = 1
			preferred.moveLeader(chosen, w.expectLeader(chosen))
			if w.eventsFail {
				return
			}
			w.after(10*time.Second, func() {
				preferred.end(false) // so that it does not win the election
				chosen.end(false)
				chosen.start()
				w.after(5*time.Second, preferred.start)
			})
		})
		w.after(w.traffic, func() {
			if w.marks[returnsToPreferred] > 0 {
				w.fail("a priority has overridden the operator")
			}
		})
	}, "hand-over succeeded")
}

// TestLaggingVoterSeeds gives the highest priority to a follower whose disk hangs. Leadership must not move to it,
// not even when the leader leaves: then the follower with the next priority takes over.
func TestLaggingVoterSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(20 * time.Second)
		w.placement = true
		w.after(5*time.Second, func() {
			first := w.nemesis.leader()
			lagging, next := w.members[int(first.id)%w.voters], w.members[int(first.id+1)%w.voters]
			lagging.priority, first.priority, next.priority = 3, 2, 1
			lagging.writeExtra = 14 * time.Second
			w.after(10*time.Second, func() {
				if w.marks[returnsToPreferred] > 0 {
					w.fail("%v hands over to %v, whose disk hangs", first, lagging)
				}
				first.leave(w.expectLeader(next))
			})
		})
	}, "hand-over succeeded")
}
