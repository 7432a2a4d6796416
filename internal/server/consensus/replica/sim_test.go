package replica

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
)

var (
	simSeed = flag.Uint64("sim.seed", 0, "run only this seed")
	simRuns = flag.Uint64("sim.runs", 0, "number of seeds; default: depends on the tier")
)

// sim is a cluster with clients and random faults.
type sim struct {
	*cluster
	t       *testing.T
	ops     []*op
	next    int
	acked   map[int]string // by position
	refused map[string]bool
	reads   int            // barriers that have returned
	marks   map[string]int // rare events that have happened
	changes []string       // membership changes that are still to be made
	spare   bool           // the joining member exists
}

// op is a call that has not ended.
type op struct {
	at      *member
	r       *Replica[int] // the run of the member
	command string        // "": a barrier
	length  int           // of the acknowledged list when it began
	call    *Call[int]
}

// TestRandomFaults runs small clusters with faults drawn from a seed: messages
// are lost, delayed and reordered, links are cut, members crash and lose a part
// of the unsynced bytes, disks fail, and the membership changes. An acknowledged
// command must be in the list once and stay at its position, a barrier must show
// everything that was acknowledged before it, and a refused command must never be
// executed.
func TestRandomFaults(t *testing.T) {
	testenv.SingleGoroutine(t)
	first, n := uint64(1), cmp.Or(*simRuns, testenv.ByTier[uint64](8, 40, 400))
	if *simSeed != 0 {
		first, n = *simSeed, 1
	}
	var acked, barriers int
	seen := map[string]int{}
	for seed := first; seed < first+n; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			s := newSim(t, seed)
			defer func() {
				if p := recover(); p != nil {
					t.Logf("run again with -sim.seed=%d", seed)
					panic(p)
				}
				if t.Failed() {
					t.Logf("run again with -sim.seed=%d", seed)
				}
			}()
			for range 20000 {
				s.act()
			}
			s.heal()
			acked += len(s.acked)
			barriers += s.reads
			for name, count := range s.marks {
				seen[name] += count
			}
			seen["terms"] += len(s.leaders)
		})
	}
	t.Logf("%d commands and %d barriers answered; %v", acked, barriers, seen)
	for _, mark := range []string{"crash", "crash in a sync", "snapshot", "joint", "change", "change refused", "voter joined", "canceled"} {
		if *simSeed == 0 && n >= 40 && seen[mark] == 0 {
			t.Errorf("never happened: %s", mark)
		}
	}
}

func newSim(t *testing.T, seed uint64) *sim {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := &sim{cluster: newCluster(rng, []int{1, 3, 3, 5}[rng.IntN(4)]), t: t, acked: map[int]string{}, refused: map[string]bool{}, marks: map[string]int{}}
	s.mark = func(what string) { s.marks[what]++ }
	if rng.IntN(2) == 0 {
		s.keep = 10 + rng.IntN(20) // snapshots all the time
	}
	if rng.IntN(2) == 0 {
		s.changes = []string{"l9", "v9", fmt.Sprint("r", 1+rng.IntN(len(s.voters))), "l9"}
	}
	for _, id := range s.ids {
		m := s.members[id]
		m.machine.lazy = rng.IntN(2) == 0
		if err := m.start(); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *sim) any() *member { return s.members[s.ids[s.rng.IntN(len(s.ids))]] }

// act does one random step.
func (s *sim) act() {
	m := s.any()
	chance := s.rng.IntN(1000)
	switch {
	case chance < 400:
		if len(s.wire) > 0 {
			s.deliver(s.rng.IntN(min(len(s.wire), 20)), s.rng.IntN(50) == 0)
		}
	case m.down:
		if chance > 985 && (m.started || m.id <= uint64(len(s.voters)) || s.spare) {
			if err := m.start(); err != nil {
				s.t.Fatalf("%v: %v", m, err)
			}
		}
	case chance < 560:
		m.step.Round()
	case chance < 690:
		s.disk(m)
	case chance < 790:
		if _, err := m.step.Apply(); err != nil {
			s.t.Fatal(err)
		}
	case chance < 840:
		m.step.Tick()
	case chance < 900:
		s.propose(m)
	case chance < 960:
		s.begin(m, "", m.step.Barrier())
	case chance < 970:
		m.machine.flush()
	case chance < 975:
		to := s.any()
		s.cut[[2]uint64{m.id, to.id}] = true
	case chance < 985:
		clear(s.cut)
	case chance < 988:
		m.failing = true // in the middle of the next append
	case chance < 991:
		s.mark("crash")
		m.crash(s.rng.IntN(101))
	case chance < 993:
		m.step.TransferLeader(s.any().id)
	case chance < 996:
		s.configure(m)
	default:
		if len(s.ops) > 0 {
			i := s.rng.IntN(len(s.ops))
			s.ops[i].call.Cancel()
			s.mark("canceled")
			s.ops = slices.Delete(s.ops, i, i+1)
		}
	}
	s.check()
	s.outcomes()
}

func (s *sim) disk(m *member) {
	_, err := m.step.Append()
	switch {
	case err == nil:
	case errors.Is(err, errDisk):
		s.mark("crash in a sync")
		m.crash(s.rng.IntN(101))
	default:
		s.t.Fatalf("%v: %v", m, err)
	}
}

func (s *sim) propose(m *member) {
	s.next++
	command := fmt.Sprint("c", s.next)
	if s.rng.IntN(10) == 0 {
		command += "-" + string(make([]byte, 100)) // larger than a batch
	}
	s.begin(m, command, m.step.Propose([]byte(command)))
}

func (s *sim) begin(m *member, command string, call *Call[int]) {
	s.ops = append(s.ops, &op{at: m, r: m.r, command: command, length: s.length(), call: call})
}

// length returns the length of the acknowledged list.
func (s *sim) length() int {
	n := 0
	for position := range s.acked {
		n = max(n, position)
	}
	return n
}

func (s *sim) configure(m *member) {
	if len(s.changes) == 0 || m.r.Status().Role != Leader {
		return
	}
	what := s.changes[0]
	if what[0] == 'r' && len(m.r.Status().Voters) < 3 {
		return // if one of two voters is lost during a change, the other may have no quorum
	}
	s.changes = s.changes[1:]
	if what == "l9" && !s.spare {
		s.spare = true
		s.add(9, listState{})
	}
	singles, err := pb.ConfChangesFromString(what)
	if err != nil {
		s.t.Fatal(err)
	}
	s.next++
	command := fmt.Sprint("c", s.next)
	if s.rng.IntN(3) == 0 {
		command = fmt.Sprint(refuse, s.next)
	}
	change := &pb.ConfChangeV2{Changes: singles, Context: []byte(command)}
	if s.rng.IntN(2) == 0 {
		change.Transition = pb.ConfChangeTransitionJointImplicit.Enum()
	}
	s.begin(m, command, m.step.Configure(change))
}

// outcomes checks the calls that have ended.
func (s *sim) outcomes() {
	s.ops = slices.DeleteFunc(s.ops, func(o *op) bool {
		if o.at.r != o.r {
			return true // the member has crashed
		}
		position, err, done := o.call.Outcome()
		if !done {
			return false
		}
		items := o.at.machine.now.items
		switch {
		case err != nil:
			s.mark(err.Error())
			if o.command != "" && !errors.Is(err, fault.TimeoutConnectionLost) {
				s.refused[o.command] = true
			}
		case o.command == "":
			s.reads++
			if len(items) < o.length {
				s.t.Fatalf("%v: a barrier shows %d items, of %d acknowledged before", o.at, len(items), o.length)
			}
		case position < 0: // the state machine refused it
		default:
			if len(items) < position || items[position-1] != o.command {
				s.t.Fatalf("%v: %q has the result %d, which is not its position", o.at, o.command, position)
			}
			if other, ok := s.acked[position]; ok {
				s.t.Fatalf("%q and %q are both acknowledged at position %d", o.command, other, position)
			}
			s.acked[position] = o.command
		}
		return true
	})
}

// heal ends all faults, waits until the cluster works, and checks the lists.
func (s *sim) heal() {
	clear(s.cut)
	var live []*member
	for range 400 {
		for _, id := range s.ids {
			m := s.members[id]
			m.failing = false
			if m.down && (m.started || m.id != 9) {
				if err := m.start(); err != nil {
					s.t.Fatalf("%v: %v", m, err)
				}
			}
			if !m.down {
				m.step.Tick()
			}
		}
		if err := s.settle(); err != nil {
			s.t.Fatal(err)
		}
		s.outcomes()
		live = s.live()
	}
	if len(live) == 0 {
		for _, id := range s.ids {
			m := s.members[id]
			if m.down {
				s.t.Logf("%v is down", m)
				continue
			}
			s.t.Logf("%+v", *m.r.Status())
		}
		s.t.Fatal("no leader in 400 ticks")
	}

	for _, m := range live {
		s.propose(m)
		s.begin(m, "", m.step.Barrier())
	}
	want := len(s.acked) + len(live)
	for range 40 {
		for _, m := range live {
			m.step.Tick()
		}
		if err := s.settle(); err != nil {
			s.t.Fatal(err)
		}
		s.outcomes()
	}
	if len(s.acked) < want {
		s.t.Fatalf("%d of %d commands were acknowledged by a healthy cluster", len(s.acked), want)
	}

	items := live[0].machine.now.items
	for _, m := range live {
		if !slices.Equal(m.machine.now.items, items) {
			s.t.Fatalf("%v differs from %v", m, live[0])
		}
	}
	for position, command := range s.acked {
		if items[position-1] != command {
			s.t.Fatalf("%q was acknowledged at position %d, which holds %q", command, position, items[position-1])
		}
	}
	seen := map[string]bool{}
	for _, item := range items {
		if seen[item] || s.refused[item] {
			s.t.Fatalf("%q is in the list twice, or was refused", item)
		}
		seen[item] = true
	}
}

// live returns the current members, and starts those that are down.
func (s *sim) live() []*member {
	leader := s.leader()
	if leader == nil {
		return nil
	}
	status := leader.r.Status()
	var live []*member
	for _, id := range s.ids {
		m := s.members[id]
		if slices.Contains(status.Voters, id) || slices.Contains(status.Learners, id) {
			if m.down {
				_ = m.start()
			}
			live = append(live, m)
		}
	}
	return live
}
