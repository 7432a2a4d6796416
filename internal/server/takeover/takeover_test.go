package takeover

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestDecide(t *testing.T) {
	three := [][]uint64{{1, 2, 3}}
	report := func(member, term, index uint64, change ...func(*Report)) Report {
		r := Report{Member: member, Term: term, Index: index, Voters: three}
		for _, f := range change {
			f(&r)
		}
		return r
	}
	fenced := func(r *Report) { r.Fenced = true }
	abstains := func(r *Report) { r.Abstains = true }
	rehearsed := func(r *Report) { r.Rehearsed = true }
	adopted := func(r *Report) { r.Adopted = true }
	unfit := func(r *Report) { r.Unfit = true }
	growing := func(r *Report) { r.Voters = [][]uint64{{1, 2, 3}, {1, 2, 3, 4}} }
	supports := func(id uint64) func(*Report) { return func(r *Report) { r.Fenced, r.Supports = true, id } }
	for name, c := range map[string]struct {
		own       Report
		others    []Report
		action    Action
		candidate uint64
	}{
		"alone":                    {report(1, 2, 9), nil, Wait, 0},
		"the later term wins":      {report(1, 3, 13), []Report{report(2, 2, 29)}, Stand, 1},
		"the candidate is first":   {report(2, 2, 29), []Report{report(1, 3, 13)}, Wait, 1},
		"the candidate is fenced":  {report(2, 2, 29), []Report{report(1, 3, 13, fenced)}, Support, 1},
		"no vote yet":              {report(1, 3, 13, fenced), []Report{report(2, 2, 29)}, Wait, 1},
		"a vote":                   {report(1, 3, 13, fenced), []Report{report(2, 2, 29, supports(1))}, TakeOver, 1},
		"a vote that is passed on": {report(3, 2, 3, fenced), []Report{report(1, 2, 1, supports(2)), report(2, 2, 2, supports(3))}, TakeOver, 3},
		"a vote for a lost member": {report(3, 2, 3), []Report{report(1, 2, 1, supports(2))}, Wait, 0},
		"a log with lost entries":  {report(1, 3, 13), []Report{report(2, 2, 9, abstains)}, Wait, 0},
		"a voter may be added":     {report(1, 3, 13, growing), []Report{report(2, 2, 9)}, Wait, 0},
		"a rehearsal is reused":    {report(1, 2, 9, rehearsed), []Report{report(2, 3, 13)}, Adopt, 2},
		"the newest log waits":     {report(2, 3, 13), []Report{report(1, 2, 9, rehearsed)}, Wait, 2},
		"the adopter stands":       {report(1, 3, 13, adopted), []Report{report(2, 3, 13)}, Stand, 1},
		"both have rehearsed":      {report(2, 3, 13, rehearsed), []Report{report(1, 2, 9, rehearsed)}, Stand, 2},
		"an unfit newest log":      {report(1, 2, 9, rehearsed), []Report{report(2, 3, 13, unfit)}, Wait, 0},
		"two fit members suffice":  {report(3, 3, 12), []Report{report(1, 2, 9), report(2, 3, 13, unfit)}, Stand, 3},
		"an unfit member votes":    {report(2, 2, 9, unfit), []Report{report(1, 3, 13, fenced)}, Support, 1},
		"a removed member":         {report(1, 3, 13), []Report{report(7, 2, 9)}, Wait, 0},
	} {
		if action, candidate := Decide(c.own, c.others); action != c.action || candidate != c.candidate {
			t.Errorf("%s: got action %d for member %d, want %d for %d", name, action, candidate, c.action, c.candidate)
		}
	}
}

// The simulation runs a model of etcd's Raft, with elections, lost messages and changes of the voters. Meanwhile it
// swaps, kills and reverts members at random, and delays their reports. In the end it swaps all of them.
func TestSimulation(t *testing.T) {
	seed, early := testenv.Seed(t), 0
	runs := testenv.ByTier(300, 2000, 200_000)
	for run := range uint64(runs) {
		s := newSimulation(t, rand.New(rand.NewPCG(seed, run)))
		for range 400 {
			s.step()
		}
		if s.winner != nil {
			early++
		}
		s.finish()
		if t.Failed() {
			t.Fatalf("in run %d", run)
		}
	}
	if early < runs/10 || early > runs*9/10 {
		t.Errorf("%d of %d runs have a takeover amid the faults", early, runs)
	}
}

type entry struct {
	term   uint64
	voters []uint64 // after this entry
}

type program int

const (
	down program = iota
	etcd
	kvorum
)

type node struct {
	id   uint64
	runs program

	// Durable.
	term     uint64
	log      []entry
	commit   int // number of entries
	fenced   bool
	supports uint64
	stood    *node // The log that it had adopted when it became a candidate.

	// Lost when the program ends.
	matched   map[uint64]int    // of a leader
	heard     map[uint64]Report // of a swapped member
	rehearsed bool
	unfit     bool
	adopted   *node // a copy of the member whose log it has adopted
}

func (n *node) last() entry { return n.log[len(n.log)-1] }

func (n *node) report() Report {
	from := cmp.Or(n.adopted, n)
	r := Report{
		Member: n.id, Term: from.last().term, Index: uint64(len(from.log)), Fenced: n.fenced, Supports: n.supports,
		Rehearsed: n.rehearsed, Adopted: n.adopted != nil, Unfit: n.unfit && !n.fenced,
	}
	for _, e := range from.log[from.commit-1:] {
		r.Voters = append(r.Voters, e.voters)
	}
	return r
}

type simulation struct {
	t         *testing.T
	random    *rand.Rand
	nodes     []*node
	committed []entry
	winner    *node
}

func newSimulation(t *testing.T, random *rand.Rand) *simulation {
	s := &simulation{t: t, random: random}
	size := 3 + 2*random.IntN(2)
	first := entry{term: 1, voters: []uint64{1, 2, 3, 4, 5}[:size]}
	for id := range uint64(size + 2) { // two may be added
		s.nodes = append(s.nodes, &node{id: id + 1, runs: etcd, term: 1, log: []entry{first}, commit: 1})
	}
	return s
}

func (s *simulation) any() *node { return s.nodes[s.random.IntN(len(s.nodes))] }

func (s *simulation) start(n *node, p program) {
	if p == etcd && n.fenced {
		p = down
	}
	n.runs, n.matched, n.heard = p, nil, map[uint64]Report{}
	n.adopted, n.rehearsed = n.stood, !n.fenced && s.random.IntN(2) == 0
	n.unfit = !n.rehearsed && s.random.IntN(8) == 0
}

func (s *simulation) step() {
	n := s.any()
	switch dice := s.random.IntN(100); {
	case n == s.winner:
	case dice < 4:
		s.start(n, kvorum)
	case dice < 9:
		s.start(n, etcd)
	case dice < 10:
		s.start(n, down)
	case n.runs == kvorum:
		for _, other := range s.nodes {
			if s.random.IntN(2) == 0 {
				s.poll(n, other)
			}
		}
		s.decide(n)
	case n.runs == etcd && n.matched != nil:
		s.lead(n)
	case n.runs == etcd && dice < 25:
		s.campaign(n)
	}
	if s.winner != nil && !hasPrefix(s.winner.log, s.committed) {
		s.t.Errorf("T2: member %d has taken over with %v, but etcd has committed %v", s.winner.id, s.winner.log, s.committed)
	}
}

func hasPrefix(log, prefix []entry) bool {
	sameTerm := func(a, b entry) bool { return a.term == b.term }
	return len(log) >= len(prefix) && slices.EqualFunc(log[:len(prefix)], prefix, sameTerm)
}

func isMajority(voters []uint64, counts func(id uint64) bool) bool {
	others := slices.DeleteFunc(slices.Clone(voters), counts)
	return len(voters)-len(others) > len(voters)/2
}

func (s *simulation) campaign(n *node) {
	n.term++
	granted := func(id uint64) bool {
		v := s.nodes[id-1]
		if v == n || v.runs != etcd || v.term >= n.term || s.random.IntN(5) == 0 {
			return v == n
		}
		v.term, v.matched = n.term, nil
		return n.last().term > v.last().term || n.last().term == v.last().term && len(n.log) >= len(v.log)
	}
	if voters := n.last().voters; slices.Contains(voters, n.id) && isMajority(voters, granted) {
		n.log, n.matched = append(slices.Clip(n.log), entry{n.term, voters}), map[uint64]int{}
	}
}

// lead appends an entry, sends the log to some members, and commits it if a quorum has it.
func (s *simulation) lead(n *node) {
	voters := n.last().voters
	if other := s.any(); n.commit == len(n.log) && other != n && s.random.IntN(2) == 0 {
		if i := slices.Index(voters, other.id); i < 0 {
			voters = append(slices.Clone(voters), other.id)
		} else if len(voters) > 2 {
			voters = slices.Delete(slices.Clone(voters), i, i+1)
		}
	}
	n.log = append(slices.Clip(n.log), entry{n.term, voters})
	n.matched[n.id] = len(n.log)
	for _, id := range voters {
		if f := s.nodes[id-1]; f != n && f.runs == etcd && f.term <= n.term && s.random.IntN(3) > 0 {
			f.term, f.log, f.commit, f.matched = n.term, n.log, max(f.commit, n.commit), nil
			n.matched[id] = len(n.log)
		}
	}
	if isMajority(voters, func(id uint64) bool { return n.matched[id] == len(n.log) }) {
		if !hasPrefix(n.log, s.committed) {
			s.t.Errorf("the model of etcd has lost an entry")
		}
		n.commit, s.committed = len(n.log), n.log
	}
}

func (s *simulation) poll(n, other *node) {
	delete(n.heard, other.id)
	if other.runs == kvorum && other != n {
		n.heard[other.id] = other.report()
	}
}

func (s *simulation) decide(n *node) {
	switch action, candidate := Decide(n.report(), slices.Collect(maps.Values(n.heard))); action {
	case Adopt:
		from := *s.nodes[candidate-1]
		from.adopted, n.rehearsed = nil, false
		if from.runs == kvorum && from.report().Log() == n.heard[candidate].Log() {
			n.adopted = &from
			if !hasPrefix(from.log, n.log[:n.commit]) {
				s.t.Errorf("member %d adopts a log that does not continue its rehearsal", n.id)
			}
		}
	case Stand:
		n.fenced, n.stood = true, n.adopted
	case Support:
		n.fenced, n.supports = true, candidate
	case TakeOver:
		if s.winner != nil && s.winner != n {
			s.t.Errorf("T1: members %d and %d have taken over", s.winner.id, n.id)
		}
		s.winner, n.log = n, cmp.Or(n.adopted, n).log
	}
	if s.winner == n { // it no longer reports, and never votes
		n.runs = down
	}
}

// finish swaps all members. Then one must take over.
func (s *simulation) finish() {
	for _, n := range s.nodes {
		if n != s.winner {
			s.start(n, kvorum)
			n.unfit = false
		}
	}
	for range 2 * len(s.nodes) {
		for _, n := range s.nodes {
			for _, other := range s.nodes {
				s.poll(n, other)
			}
			if n.runs == kvorum {
				s.decide(n)
			}
		}
	}
	if s.winner == nil || !hasPrefix(s.winner.log, s.committed) {
		s.t.Errorf("with all members swapped, %+v has taken over, and etcd has committed %v", s.winner, s.committed)
	}
}
