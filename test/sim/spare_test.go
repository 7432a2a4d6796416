//go:build process

package sim

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// With autopilot, all learners are spares, and nothing but the leader's Replacement removes or promotes
// members. Members lose their disks one after the other, and new spares join.

// startAutopilot runs the leader's task that replaces members.
func (m *member) startAutopilot(ctx context.Context, term state.Term) {
	a := leader.NewAutopilot(nil)
	a.View, a.Clock, a.Log = m.state.View, leaderCluster{m}, slog.New(slog.DiscardHandler)
	a.Propose = func(context.Context, state.Command) error { return errors.New("events are not simulated") }
	task := leader.Replacement{Autopilot: a, Self: state.MemberID(m.id), Members: m.health, Barrier: leaderCluster{m}.Barrier, Change: m.changeMember}
	m.startCoroutine(func() { _ = task.Run(ctx, term) }) // returns when ctx ends
}

// reaches reports whether a member has a connection to another one.
func (m *member) reaches(o *member) bool {
	cut := m.w.network.cut
	return m.up && !m.paused && o.up && !o.paused && !cut[link{m.id, o.id}] && !cut[link{o.id, m.id}]
}

func (m *member) health(context.Context) (all []leader.MemberHealth) {
	w, status := m.w, m.r.Status()
	for _, one := range m.state.View().Members() {
		o := w.member(uint64(one.ID))
		h := leader.MemberHealth{ID: one.ID, Learner: one.Learner, Spare: w.spare}
		if o.ran {
			h.Name = o.String()
		}
		h.Answers = slices.ContainsFunc(w.membership(), func(via *member) bool { return (via == m || m.reaches(via)) && via.reaches(o) })
		h.CaughtUp = slices.ContainsFunc(status.Progress, func(p replica.Progress) bool { return p.ID == o.id && learnerPosition(status, p).ReadyAutomatically() })
		all = append(all, h)
	}
	return all
}

// changeMember proposes the decision of a leader.
func (m *member) changeMember(ctx context.Context, c state.Command) error {
	w := m.w
	k, vote, id := opPromote, raftpb.ConfChangeAddNode, uint64(0)
	switch q := c.Request.(type) {
	case *pb.MemberPromoteRequest:
		id = q.ID
	case *pb.MemberRemoveRequest:
		k, vote, id = opRemove, raftpb.ConfChangeRemoveNode, q.ID
	}
	w.note("autopilot", m.id, uint64(k), id)
	w.checkQuorumKept(m, k, id)
	o := w.record(&client{w: w, id: 1002}, k, m)
	o.request, o.principal, o.term = c.Request, state.Cluster, uint64(c.Term)
	w.nemesis.changes = append(w.nemesis.changes, o)
	o.pending = m.step.Configure(&raftpb.ConfChangeV2{
		Changes: []*raftpb.ConfChangeSingle{{Type: vote.Enum(), NodeId: proto.Uint64(id)}}, Context: o.encode(),
	})
	m.watch(o)
	if w.fate.IntN(4) == 0 {
		w.nemesis.crashDuring(m, w.member(id))
	}
	return m.awaitCommand(ctx, o)
}

// awaitCommand waits for a command of a leader's task. A refusal is an error.
func (m *member) awaitCommand(ctx context.Context, o *op) error {
	m.await(ctx, func() bool { return o.done })
	if !o.done {
		o.pending.Cancel()
		if !o.poll() {
			o.canceled = true
			o.finish(true, fault.RequestCanceled)
		}
	}
	if o.err == nil && o.outcome.Refusal != nil {
		return o.outcome.Refusal
	}
	return o.err
}

// checkQuorumKept checks that the quorum after a change needs as many votes as before.
func (w *world) checkQuorumKept(m *member, k kind, id uint64) {
	before := 0
	for _, one := range m.state.View().Members() {
		if !one.Learner {
			before++
		}
	}
	after := before + 1
	if k == opRemove {
		after = before - 1
	}
	if after/2 != before/2 {
		w.fail("%v changes %d voters to %d", m, before, after)
	}
	if k == opRemove && w.member(id).diskLost {
		w.mark("autopilot removes a lost member")
	} else if k == opRemove {
		w.mark("autopilot removes a member that may return")
	} else {
		w.mark("autopilot promotes a spare")
	}
}

// votersAreKnown reports whether the last change of the voters is durable on all of them. Until then, those
// that crash may start with the voters from before it, and need the votes of these.
func (o *oracle) votersAreKnown() bool {
	voters := o.membersAt(o.last()).voters
	for _, id := range voters {
		var known []uint64
		if m := o.w.member(id); m.membership != nil {
			for _, one := range m.membership.Members() {
				if !one.Learner {
					known = append(known, uint64(one.ID))
				}
			}
		}
		if !slices.Equal(known, voters) {
			return false
		}
	}
	return true
}

// addSpare lets a new spare join unless there is one.
func (n *nemesis) addSpare() {
	w, m := n.w, n.leader()
	members := w.oracle.model.members
	if n.pendingChanges() > 0 || !m.up || m.paused || len(w.members) > 20 || slices.ContainsFunc(members, func(one *pb.Member) bool { return one.IsLearner }) {
		return
	}
	n.ids++
	n.propose(m, opAdd, &commandpb.MemberAddRequest{ID: n.ids, PeerURLs: []string{peerURL(n.ids)}, IsLearner: true, LearnersMax: proto.Uint64(1)})
}

// TestAutopilotSeeds runs clusters that lose members for good and replace them by themselves.
func TestAutopilotSeeds(t *testing.T) {
	s := runSeeds(t, func(w *world) {
		w.spare = 2 * time.Second
		w.changing, w.plain, w.joint = true, false, false
		w.traffic, w.between = 25*time.Second, time.Second
		w.faults = append(w.faults, "lost disk", "lost disk", "lost disk")
		w.keepEntries = max(w.keepEntries, 20)
		w.think = max(w.think, 100*time.Millisecond)
		w.clients, w.watchClients = w.clients[:1], nil
	})
	if s.seeds >= enoughRuns {
		for _, name := range []string{"autopilot removes a lost member", "autopilot removes a member that may return", "autopilot promotes a spare"} {
			if s.marks[name] == 0 {
				t.Errorf("happened in no run: %s", name)
			}
		}
	}
}
