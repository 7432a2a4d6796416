//go:build process

package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/failstop"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A site adds identities to a simulation: processes publish their runs, compare histories and runs when they connect,
// and stop on the evidence. The decisions are those of packages lineage and failstop; the site only does what packages
// peer and member do around them. Several worlds can share a site. They have the same cluster and member IDs, but each
// has its own history and oracle.
type site struct {
	w         *world
	machines  []*member          // that are not found at their IDs in w: clones, and members of other worlds
	addresses map[uint64]*member // those of them that have taken the address of a member
	processes map[*member]*process
	suspects  map[*member]bool // may stop; all others are healthy
	excluded  map[*member]bool // no member may accept them
	stopped   map[*member]failstop.Kind
}

// process is the identity of one run of a machine.
type process struct {
	m          *member
	number     int // m.run
	run        lineage.Run
	history    lineage.ID // that it proposes
	publishing *op
	callers    map[uint64]*process // with an open connection to this one
	rejections map[uint64]failstop.Rejection
	foreigner  *failstop.Foreigner
}

// addSite makes the members of a world compare identities.
func (w *world) addSite() *site {
	w.site = &site{
		w: w, addresses: map[uint64]*member{}, processes: map[*member]*process{},
		suspects: map[*member]bool{}, excluded: map[*member]bool{}, stopped: map[*member]failstop.Kind{},
	}
	w.site.poll()
	return w.site
}

// process returns the current process of a machine, or nil.
func (s *site) process(m *member) *process {
	if m == nil || !m.up {
		return nil
	}
	p := s.processes[m]
	if p == nil || p.number != m.run {
		p = &process{
			m: m, number: m.run, run: lineage.Run{Incarnation: m.r.Incarnation(), Token: s.w.fate.Uint64() | 1},
			callers: map[uint64]*process{}, rejections: map[uint64]failstop.Rejection{},
		}
		for i := range p.history {
			p.history[i] = byte(1 + s.w.fate.IntN(255))
		}
		s.processes[m] = p
	}
	return p
}

// at returns the process at the address of a member, or nil.
func (s *site) at(id uint64) *process {
	if m := s.addresses[id]; m != nil {
		return s.process(m)
	}
	return s.process(s.w.member(id))
}

// check returns why p rejects another process.
func (p *process) check(other *process) lineage.Rejection {
	v := p.m.state.View()
	recorded := v.Run(state.MemberID(other.m.id))
	return v.Lineage.Check(other.m.state.View().Lineage, other.run,
		lineage.Run{Incarnation: recorded.Incarnation, Token: recorded.Token})
}

// connected reports whether a machine has a connection to the address of a member. It dials if it has none.
func (s *site) connected(m *member, id uint64) bool {
	from, to := s.process(m), s.at(id)
	if from == nil {
		return false
	}
	if to != nil && to.callers[m.id] == from {
		return true
	}
	delete(from.rejections, id)
	if cut := s.w.network.cut; to == nil || to.m.paused || cut[link{m.id, id}] || cut[link{id, m.id}] {
		return false
	}
	if rejection := s.answer(to, from); rejection != 0 {
		from.rejections[id] = failstop.Rejection{Reason: rejection}
		return false
	}
	if rejection := from.check(to); rejection != 0 {
		if rejection == lineage.Outdated && to.m.r.Status().Leader != 0 {
			from.rejections[id] = failstop.Rejection{Reason: rejection, Reversed: true}
		}
		return false
	}
	if m.w != to.m.w || s.excluded[m] || s.excluded[to.m] {
		s.w.fail("%v and %v are connected, although one of them has wrong data", m, to.m)
	}
	to.callers[m.id] = from
	return true
}

// answer returns why a process rejects a caller.
func (s *site) answer(to, from *process) lineage.Rejection {
	rejection := to.check(from)
	_, known := to.m.state.View().Member(state.MemberID(from.m.id))
	if rejection == lineage.WrongHistory && !known {
		to.foreigner = &failstop.Foreigner{HasLeader: from.m.r.Status().Leader != 0}
	}
	if rejection != 0 {
		return rejection
	}
	// A connection may outlive its process.
	var connected []lineage.Run
	if other := to.callers[from.m.id]; other != nil {
		connected = append(connected, other.run)
	}
	original := s.at(from.m.id)
	_, rejection = lineage.CheckClone(from.run, connected, func() (lineage.Run, bool) {
		if original == nil || original.m.paused {
			return lineage.Run{}, false
		}
		return original.run, true
	})
	return rejection
}

// poll does the periodic work of all processes.
func (s *site) poll() {
	s.w.after(s.w.tick, s.poll)
	for _, m := range slices.Concat(s.w.members, s.machines) {
		if p := s.process(m); p != nil && !m.paused {
			maps.DeleteFunc(p.callers, func(_ uint64, caller *process) bool {
				return s.process(caller.m) == caller && (p.check(caller) != 0 || caller.check(p) != 0)
			})
			for _, other := range m.state.View().Members() {
				if uint64(other.ID) != m.id {
					s.connected(m, uint64(other.ID))
				}
			}
			p.publish()
			s.judge(p)
		}
	}
}

func (p *process) ownRun() state.Run {
	return state.Run{Member: state.MemberID(p.m.id), Incarnation: p.run.Incarnation, Token: p.run.Token}
}

// publish proposes the run until the cluster has answered.
func (p *process) publish() {
	m, o := p.m, p.publishing
	if o != nil && (!o.done || o.err == nil) || !m.serves() || m.r.Status().Leader == 0 {
		return
	}
	q := &pb.Member{ID: m.id, Name: fmt.Sprint("m", m.id)}
	state.DescribeRun(q, p.ownRun(), lineage.Lineage{ID: p.history})
	o = m.w.newOp(&client{w: m.w, id: 1004}, opPublish, m)
	o.request, o.principal = q, state.Cluster
	o.pending = m.step.Propose(o.encode())
	p.publishing = o
	m.watch(o)
}

// judge stops a process if its evidence says so.
func (s *site) judge(p *process) {
	m := p.m
	verdict := failstop.Evidence{
		View: m.state.View(), Own: p.ownRun(), LostLog: m.r.Status().LostLog, Ahead: m.r.Status().Ahead,
		Rejections: p.rejections, Foreigner: p.foreigner,
	}.Judge()
	if p.foreigner = nil; verdict == nil {
		return
	}
	if !s.suspects[m] {
		s.w.fail("%v is healthy, but stops with %+v", m, *verdict)
	}
	s.w.note("failure", m.id, uint64(verdict.Kind), 0)
	m.end(false)
	m.diskLost, s.stopped[m] = true, verdict.Kind
}

// expectStop starts a machine that must stop within a time, for one of some reasons. It then marks the run.
func (s *site) expectStop(m *member, within time.Duration, mark string, kinds ...failstop.Kind) {
	s.suspects[m] = true
	m.start()
	s.w.after(within, func() {
		if !slices.Contains(kinds, s.stopped[m]) {
			s.w.fail("want a stop for one of the reasons %v, got %v: %s", kinds, s.stopped[m], m.describe())
		}
		s.w.mark(mark)
	})
}
