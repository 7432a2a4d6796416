//go:build process

package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// setup contains the parameters of a run, which are drawn from its seed.
type setup struct {
	voters        int
	changing      bool          // the members change
	joint         bool          // with joint configurations
	spare         time.Duration // after which a learner replaces a voter by itself; 0: operators change the members
	placement     bool          // leaders move leadership by priority and by the speed of disks
	eventsFail    bool          // leaders cannot record their moves
	tick          time.Duration
	electionTicks int
	keepEntries   int    // applied entries kept in the log
	flushEntries  int    // entries applied before the table is flushed
	small         bool   // messages, batches and flow control windows
	pebbleEvery   uint64 // one in this many members has its table in Pebble, and not in memory; 0: none
	traffic       time.Duration

	clients      int
	watchClients int
	recentBytes  int           // size of the events in memory
	think        time.Duration // pause of a client between two operations
	timeout      time.Duration // timeout of an operation
	keys         int
	padding      int  // zeros at the end of each value
	plain        bool // operations on single keys only, which porcupine can check
	mix          [kinds]int
	leases       bool
	nodes        bool
	checkpoint   time.Duration // interval between checkpoints of a lease
	expiryBatch  int           // leases that expire in one command
	secured      bool          // there are users and roles, and they change

	delay, jitter time.Duration // of messages
	loss          int           // permille of messages, always
	hidden        uint64        // a member that others cannot dial, always; 0: none
	duplicates    int           // permille of messages that are delivered twice
	write         time.Duration // duration of a write

	faults  []string
	between time.Duration // pause between faults
	tear    tearing
}

func (s setup) String() string {
	return fmt.Sprintf("%d voters, tick %v, election %d ticks, keep %d, flush %d, small %v, %d clients, %d keys, plain %v, secured %v, faults every %v: %s",
		s.voters, s.tick, s.electionTicks, s.keepEntries, s.flushEntries, s.small, s.clients, s.keys, s.plain, s.secured, s.between, strings.Join(s.faults, ", "))
}

// election returns the election timeout.
func (s setup) election() time.Duration { return s.tick * time.Duration(s.electionTicks) }

func newSetup(rng *rand.Rand) setup {
	between := func(lo, hi int) int { return lo + rng.IntN(hi-lo+1) }
	ms := func(lo, hi int) time.Duration { return time.Duration(between(lo, hi)) * time.Millisecond }
	s := setup{
		voters:        []int{1, 3, 3, 3, 5, 5}[rng.IntN(6)],
		changing:      rng.IntN(2) == 0,
		joint:         rng.IntN(4) == 0,
		tick:          []time.Duration{20, 50, 100, 100}[rng.IntN(4)] * time.Millisecond,
		electionTicks: between(5, 10),
		keepEntries:   []int{5, 20, 100, 5000}[rng.IntN(4)],
		flushEntries:  []int{1, 5, 50, 500}[rng.IntN(4)],
		small:         rng.IntN(3) == 0,
		traffic:       time.Duration(between(20, 90)) * time.Second,
		clients:       between(1, 10),
		think:         ms(5, 400),
		keys:          []int{2, 5, 10, 50}[rng.IntN(4)],
		plain:         rng.IntN(4) == 0,
		delay:         ms(0, 5),
		jitter:        ms(1, 20),
		loss:          []int{0, 0, 5, 50, 150}[rng.IntN(5)],
		duplicates:    []int{0, 0, 20, 200}[rng.IntN(4)],
		write:         []time.Duration{100 * time.Microsecond, time.Millisecond, 8 * time.Millisecond}[rng.IntN(3)],
		between:       ms(300, 8000),
		tear:          tearing{lose: rng.IntN(101), garble: rng.IntN(101)},
	}
	s.timeout = time.Duration(between(2, 6)) * s.tick * time.Duration(s.electionTicks)
	for kind := range s.mix {
		s.mix[kind] = rng.IntN(10)
	}
	s.mix[opPut] += 3
	s.mix[opRange] += 3
	s.mix[opCompact] = rng.IntN(3)
	if s.leases = !s.plain && rng.IntN(3) > 0; !s.leases {
		s.mix[opGrant], s.mix[opRevoke], s.mix[opExpire], s.mix[opKeepAlive] = 0, 0, 0, 0
	} else {
		s.mix[opGrant] += 2
		s.mix[opRevoke], s.mix[opExpire] = rng.IntN(3), rng.IntN(3)
	}
	if s.nodes = !s.plain && rng.IntN(2) > 0; !s.nodes {
		s.mix[opNode] = 0
	}
	s.faults = drawFaults(rng)
	s.watchClients = rng.IntN(4)
	s.recentBytes = []int{1, 1000, 100_000}[rng.IntN(3)]
	s.checkpoint = time.Duration(between(1, 12)) * time.Second
	s.expiryBatch = between(1, 3)
	s.hidden = uint64(max(0, between(-3, 3)))
	s.secured = !s.plain && rng.IntN(2) == 0
	return s
}

// drawFaults returns the faults of a run; one that is listed several times is that much more likely.
// Half of the runs have only a few kinds. Among many, a kind is too rare to hit twice in a row, and the
// others keep the cluster from reaching the state that it needs.
func drawFaults(rng *rand.Rand) (names []string) {
	kinds := len(faults) * 2 / 3
	if rng.IntN(2) == 0 {
		kinds = 2 + rng.IntN(4)
	}
	for _, i := range rng.Perm(len(faults))[:kinds] {
		names = append(names, slices.Repeat([]string{faults[i].name}, 1+rng.IntN(3))...)
	}
	return names
}

// world is one run.
type world struct {
	setup
	seed uint64

	// Each part has its own random source, so that a change of one does not
	// affect the others.
	wire, disks, users, fate, watching, leading, managing *rand.Rand

	*timeline

	members        []*member // all that were ever added, by id
	initialWitness uint64    // id of the initial member that is a witness; 0: none
	keepOnDisk     int64     // size of the log of a witness
	keepBytes      int64     // and of its part in memory
	network        network
	oracle         *oracle
	nemesis        nemesis
	clients        []*client
	watchClients   []*watchClient
	watchedEvents  int                       // received by watch clients
	distort        func(*watch.Message) bool // changes messages to watch clients; nil: none. If it returns false, the message is dropped
	epilogue       func()                    // called after all checks; nil: nothing
	history        []*op
	site           *site             // nil: members do not compare identities
	follower       *follower         // what this cluster does to follow another one; nil: it does not
	leaders        map[uint64]uint64 // by term
	floor          uint64            // newest index that any client has seen

	marks map[string]int
	trace trace
}

// timeline is the clock, and everything that is going to happen.
type timeline struct {
	schedule *rand.Rand
	now      time.Duration
	queue    []event // a heap
	events   int
	before   func() // called before each event; nil: nothing
}

// event is a function call at a time. Events at the same time are called in
// random order.
type event struct {
	at  time.Duration
	tie uint64
	do  func()
}

func newWorld(seed uint64) *world {
	stream := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, n)) }
	w := &world{
		setup: newSetup(stream(0)), seed: seed,
		timeline: &timeline{schedule: stream(1)}, wire: stream(2), disks: stream(3), users: stream(4), fate: stream(5), watching: stream(6), leading: stream(7), managing: stream(8),
		leaders: map[uint64]uint64{}, marks: map[string]int{},
	}
	w.network = network{w: w, cut: map[link]bool{}, slow: map[link]time.Duration{}, arrived: map[link]int{}}
	w.network.connections = connections{w: w, blocked: map[link]bool{}, open: map[link][2]int{}}
	w.oracle = newOracle(w)
	w.nemesis = nemesis{w: w}
	for id := uint64(1); id <= uint64(w.voters); id++ {
		w.addMember(id, true)
	}
	for i := range w.setup.clients {
		w.clients = append(w.clients, &client{w: w, id: i, login: w.randomLogin()})
	}
	for i := range w.setup.watchClients {
		w.watchClients = append(w.watchClients, newWatchClient(w, i))
	}
	return w
}

// violation is the panic value of a run that has failed.
type violation string

// fail ends the run because an invariant is broken.
func (w *world) fail(format string, args ...any) { panic(violation(fmt.Sprintf(format, args...))) }

func (w *world) mark(name string) { w.marks[name]++ }

// after calls do after d.
func (t *timeline) after(d time.Duration, do func()) {
	e := event{t.now + d, t.schedule.Uint64(), do}
	t.queue = append(t.queue, e)
	for i := len(t.queue) - 1; i > 0; {
		parent := (i - 1) / 2
		if !t.queue[i].before(t.queue[parent]) {
			break
		}
		t.queue[i], t.queue[parent] = t.queue[parent], t.queue[i]
		i = parent
	}
}

func (e event) before(o event) bool { return e.at < o.at || e.at == o.at && e.tie < o.tie }

// step calls the next event.
func (t *timeline) step() {
	e := t.queue[0]
	last := len(t.queue) - 1
	t.queue[0] = t.queue[last]
	t.queue[last] = event{}
	t.queue = t.queue[:last]
	for i := 0; ; {
		child := 2*i + 1
		if child >= last {
			break
		}
		if child+1 < last && t.queue[child+1].before(t.queue[child]) {
			child++
		}
		if !t.queue[child].before(t.queue[i]) {
			break
		}
		t.queue[i], t.queue[child] = t.queue[child], t.queue[i]
		i = child
	}
	t.now = e.at
	t.events++
	if t.before != nil {
		t.before()
	}
	e.do()
}

// until runs the world until done returns true, or up to a time. It reports
// whether done has returned true.
func (w *world) until(at time.Duration, done func() bool) bool {
	for w.now < at {
		if done != nil && done() {
			return true
		}
		w.step()
	}
	return done != nil && done()
}

func (w *world) run() {
	for _, m := range w.members {
		m.start()
	}
	for _, c := range w.clients {
		c.next()
	}
	for _, l := range w.watchClients {
		l.run()
	}
	if w.secured {
		w.manageUsers()
	}
	w.nemesis.next()
	w.until(w.traffic, nil)

	w.nemesis.heal()
	w.settle()
	w.checkExpiry()
	for _, l := range w.watchClients {
		l.finish()
	}
	w.oracle.checkFinalState()
	checkHistory(w)
	if w.plain {
		checkWithPorcupine(w)
	}
	if w.epilogue != nil {
		w.epilogue()
	}
}

// settle waits until the cluster has converged, and checks that it answers.
func (w *world) settle() {
	election := 2 * w.election() // timeouts are drawn up to twice as long
	// Under load a member may stay behind: the log that it needs is truncated
	// before it has restored the snapshot. So the load ends after a while.
	w.until(w.now+4*election+2*time.Second, nil) // and consequences of the faults happen
	for _, c := range w.clients {
		c.stopped = true
	}
	w.nemesis.replace()
	limit := w.now + 40*election + 5*time.Second
	if !w.until(limit, w.converged) {
		for _, m := range w.members {
			w.note("left", m.id, 0, 0)
			w.trace.extra = append(w.trace.extra, m.describe())
		}
		w.fail("not converged %v after the last fault", 40*election+5*time.Second)
	}

	// All members must accept writes and reads.
	var probes []*op
	for _, m := range w.withData() {
		c := &client{w: w, id: len(w.clients) + len(probes), stopped: true, member: m, login: certificate("root")}
		probes = append(probes, c.begin(opPut), c.begin(opRange))
	}
	answered := func() bool {
		return !slices.ContainsFunc(probes, func(o *op) bool { return !o.done })
	}
	if !w.until(w.now+20*election+2*w.timeout, answered) {
		w.fail("a healthy cluster does not answer")
	}
	for _, o := range probes {
		if o.err != nil {
			w.fail("a healthy cluster refuses: %v: %v", o, o.err)
		}
	}
	w.waitIdle()
}

// waitIdle waits until the cluster has converged.
func (w *world) waitIdle() {
	if !w.until(w.now+20*2*w.election(), w.converged) {
		w.fail("a healthy cluster does not converge")
	}
}

// membership returns the members that belong to the cluster.
func (w *world) membership() []*member {
	var in []*member
	for _, m := range w.members {
		if w.oracle.voter(m.id) || w.oracle.learner(m.id) {
			in = append(in, m)
		}
	}
	return in
}

// converged reports whether all members have the same state and the same leader, which is no witness.
func (w *world) converged() bool {
	if len(w.oracle.entries) == 0 {
		return false
	}
	members := w.membership()
	last := w.oracle.entries[len(w.oracle.entries)-1]
	if len(w.oracle.voters.GetVotersOutgoing()) > 0 || w.nemesis.pendingChanges() > 0 {
		return false // a member change is not complete
	}
	if slices.ContainsFunc(w.present(), func(m *member) bool { return w.oracle.removed(m.id) && m.canConfirmRemoval() }) {
		return false // a removed member has not noticed it
	}
	var leader uint64
	for i, m := range members {
		if !m.up || m.paused {
			return false // if its disk is lost, it has to be replaced first
		}
		s := m.r.Status()
		if i == 0 {
			leader = s.Leader
		}
		if !w.oracle.voter(s.Leader) || w.member(s.Leader).witness || s.Leader != leader || s.Transferee != 0 || s.Term != last.term || uint64(m.state.View().Index) != w.oracle.last() {
			return false
		}
	}
	members = w.withData()
	sum := members[0].state.View().Checksum
	for _, m := range members {
		if m.state.View().Checksum != sum {
			w.fail("%v differs at index %d", m, w.oracle.last())
		}
	}
	return true
}

// trace contains the last notes of a run, and a hash of all.
type trace struct {
	hash  uint64
	lines []line
	next  int
	extra []string
}

type line struct {
	at      time.Duration
	what    string
	a, b, c uint64
}

const traceLines = 300

// note adds to the trace.
func (w *world) note(what string, a, b, c uint64) {
	t := &w.trace
	h := t.hash
	mix := func(x uint64) { h = (h ^ x) * 0x9e3779b97f4a7c15; h ^= h >> 29 }
	mix(uint64(w.now))
	mix(uint64(len(what))<<8 + uint64(what[0]))
	mix(a)
	mix(b)
	mix(c)
	t.hash = h
	l := line{w.now, what, a, b, c}
	if len(t.lines) < traceLines {
		t.lines = append(t.lines, l)
		return
	}
	t.lines[t.next] = l
	t.next = (t.next + 1) % traceLines
}

func (t *trace) String() string {
	var b strings.Builder
	for i := range t.lines {
		l := t.lines[(t.next+i)%len(t.lines)]
		fmt.Fprintf(&b, "%12v  %-24s %d %d %d\n", l.at, l.what, l.a, l.b, l.c)
	}
	for _, text := range t.extra {
		fmt.Fprintln(&b, text)
	}
	return b.String()
}
