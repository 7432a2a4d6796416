package member

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/backend"
	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/leader"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

func (m *Member) openAutopilot() {
	m.autopilot = leader.NewAutopilot(m.o.Metrics)
	m.autopilot.View, m.autopilot.Propose, m.autopilot.Log = m.View, m.propose, m.o.Log
	m.autopilot.Set(m.o.Autopilot)
	m.SetHoldFormat(m.o.HoldFormat)
}

// SetAutopilot changes the settings of the autopilot.
func (m *Member) SetAutopilot(s leader.AutopilotSettings) { m.autopilot.Set(s) }

// AutopilotPlans returns what the autopilot is going to do if this member leads.
func (m *Member) AutopilotPlans() (plans []backend.Plan) {
	for _, p := range m.autopilot.Plans() {
		plans = append(plans, backend.Plan{Action: string(p.Action), Member: p.Member, Text: p.Text})
	}
	return plans
}

func (m *Member) autopilotTasks() []leader.Task {
	self := state.MemberID(m.o.ID)
	disk := leader.SlowDisk{Autopilot: m.autopilot, Self: self, Transfer: m.transferLeader, Candidate: m.candidate, Syncs: func(ctx context.Context, id state.MemberID) (health.Syncs, error) {
		f, err := m.askBriefly(ctx, id)
		if err != nil {
			return health.Syncs{}, err
		}
		return *f.Syncs, nil
	}}
	space := leader.Space{
		Autopilot: m.autopilot,
		Size:      func() int64 { total, _ := m.Size(); return total },
		Quota: func(ctx context.Context, id state.MemberID) (quota, size int64) {
			f, _ := m.askBriefly(ctx, id) // an older version does not say it
			return f.Quota, f.Total
		},
		FullDisks: m.fullDisks,
	}
	replacement := leader.Replacement{Autopilot: m.autopilot, Self: self, Members: m.memberHealth, Barrier: m.Barrier, Change: m.changeMember}
	preferred := leader.Preferred{Autopilot: m.autopilot, Self: self, Voters: m.voters, Transfer: m.transferLeader}
	preferred.Observe = func(all []successor.Candidate) { m.candidates.Store(&all) }
	return []leader.Task{disk.Run, space.Run, replacement.Run, preferred.Run}
}

// callChosen tells a member that an operator moves leadership to it. Request and response: empty.
const callChosen = "chosen"

// chosenTimeout bounds that call. A member that needs longer is unlikely to take over.
const chosenTimeout = 3 * time.Second

// obey keeps the autopilot from undoing an operator's move of leadership.
func (m *Member) obey(ctx context.Context, term state.Term, to state.MemberID) {
	var record sync.WaitGroup
	defer record.Wait()
	record.Go(func() { m.autopilot.Obey(ctx, term, to) })

	call, cancel := context.WithTimeout(ctx, chosenTimeout)
	defer cancel()
	_, _ = m.Call(call, to, callChosen, nil) // an earlier version relies on the record
}

func (m *Member) handleChosen(context.Context, []byte) ([]byte, error) {
	m.autopilot.Chosen()
	return nil, nil
}

// behindMax is how many entries a spare may be behind: what it receives in a moment.
const behindMax = 1000

// briefFacts returns the facts of each member, in the order of the view. They are empty for one that
// does not answer.
func (m *Member) briefFacts(ctx context.Context, view *state.View) []health.Facts {
	all := make([]health.Facts, len(view.Members()))
	var calls sync.WaitGroup
	for i, one := range view.Members() {
		if uint64(one.ID) == m.o.ID || m.connected(uint64(one.ID)) {
			calls.Go(func() {
				all[i], _ = m.askBriefly(ctx, one.ID) // it may just have been lost
			})
		}
	}
	calls.Wait()
	return all
}

// hasLog reports whether a member has this leader's log, and its data are right.
func (m *Member) hasLog(view *state.View, status *replica.Status, id state.MemberID) bool {
	return !view.Corrupt(id) && m.works(id) && slices.ContainsFunc(status.Progress, func(p replica.Progress) bool {
		return p.ID == uint64(id) && p.Match+behindMax >= status.Commit
	})
}

// voters returns what this leader knows of the voters that it reaches.
func (m *Member) voters(ctx context.Context) (all []leader.Voter) {
	view := m.View()
	facts, status := m.briefFacts(ctx, view), m.replica.Status()
	for i, one := range view.Members() {
		if !one.Learner && !one.Witness && (uint64(one.ID) == m.o.ID || m.connected(uint64(one.ID))) {
			v := leader.Voter{ID: one.ID, Priority: facts[i].Priority, CaughtUp: m.hasLog(view, status, one.ID), Committed: status.Commit}
			for _, p := range status.Progress {
				if p.ID == uint64(one.ID) {
					v.Synced, v.Losses = p.Match, p.Losses
				}
			}
			if facts[i].Syncs != nil {
				v.Syncs = *facts[i].Syncs
			}
			all = append(all, v)
		}
	}
	return all
}

// memberHealth returns what this leader and the members that it reaches know of all members.
func (m *Member) memberHealth(ctx context.Context) (all []leader.MemberHealth) {
	view, status := m.View(), m.replica.Status()
	facts := m.briefFacts(ctx, view)
	for i, one := range view.Members() {
		h := leader.MemberHealth{ID: one.ID, Name: one.Name, Learner: one.Learner, Spare: facts[i].Spare}
		h.Answers = slices.ContainsFunc(facts, func(f health.Facts) bool { return slices.Contains(f.Reaches, uint64(one.ID)) })
		h.CaughtUp = m.hasLog(view, status, h.ID)
		all = append(all, h)
	}
	return all
}

// changeMember removes or promotes a member. A refusal is an error.
func (m *Member) changeMember(ctx context.Context, c state.Command) error {
	var change backend.Change
	switch q := c.Request.(type) {
	case *pb.MemberRemoveRequest:
		change = backend.Change{Member: state.MemberID(q.ID), Vote: backend.NoMember}
	case *pb.MemberPromoteRequest:
		change = backend.Change{Member: state.MemberID(q.ID), Vote: backend.Voter}
	default:
		return fmt.Errorf("member: %T changes no member", c.Request)
	}
	c.Principal = state.Cluster
	command, err := c.Append(nil)
	if err != nil {
		return err
	}
	out, err := m.Configure(ctx, command, change)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	return err
}
