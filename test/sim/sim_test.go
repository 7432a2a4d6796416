//go:build process

package sim

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
)

var (
	seedFlag = testenv.SeedFlag // the first seed; default 1
	runsFlag = flag.Uint64("runs", 0, "number of seeds; default: depends on the tier")
	failFlag = flag.Int("failures", 5, "how many seeds may fail before the test stops")
)

// enoughRuns is the number of seeds among which each kind of fault must occur.
const enoughRuns = 100

// followRuns is the number of seeds for a test with two clusters.
var followRuns uint64

func TestMain(m *testing.M) {
	flag.Parse()
	*seedFlag = cmp.Or(*seedFlag, 1)
	followRuns = cmp.Or(*runsFlag, testenv.ByTier(3, 5, testenv.CampaignSize[uint64](40, 2000)))
	*runsFlag = cmp.Or(*runsFlag, testenv.ByTier(3, 20, testenv.CampaignSize[uint64](2*enoughRuns, 2000)))
	// A run produces much garbage and keeps little, so the collector runs between
	// runs, and during a run only beyond the memory limit: on a single processor
	// it would compete with a goroutine that never blocks.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(512 << 20)
	m.Run()
}

// result is the result of a run.
type result struct {
	setup   setup
	hash    uint64
	failure string
	world   *world
}

// simulate runs a seed.
func simulate(t *testing.T, seed uint64) result {
	return simulateWith(t, seed, func(*world) {})
}

func simulateWith(t *testing.T, seed uint64, change func(*world)) (r result) {
	runtime.GC()
	cryptotest.SetGlobalRandom(t, seed) // raft's election timeouts
	w := newWorld(seed)
	change(w)
	if w.pebbleEvery > 0 { // see usePebble
		synctest.Test(t, func(*testing.T) {
			// The bubble's clock advances only while the simulation is blocked. synctest reports no deadlock then,
			// because Pebble has tickers.
			blocked := time.AfterFunc(time.Hour, func() {
				debug.SetTraceback("all")
				panic(fmt.Sprintf("seed %d: the simulation is blocked", seed))
			})
			defer blocked.Stop()
			r = w.simulate()
		})
		return r
	}
	return w.simulate()
}

func (w *world) simulate() (r result) {
	r.setup, r.world = w.setup, w
	defer w.release()
	defer func() {
		r.hash = w.trace.hash
		switch p := recover().(type) {
		case nil:
		case violation:
			r.failure = string(p)
		default:
			r.failure = fmt.Sprintf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	w.run()
	return r
}

// release ends the goroutines of a run, which would keep the world in memory.
func (w *world) release() {
	for _, m := range w.members {
		if m.up {
			m.endCoroutines()
		}
		if m.usesPebble() {
			m.closeEngine(false)
		}
	}
}

// report prints the failure, the setup and the end of the trace.
func (r result) report(t *testing.T, seed uint64) {
	t.Helper()
	t.Errorf("seed %d, after %v: %s\n\n%v\n%v\nto repeat: go test -tags process ./test/sim -run %s -seed %d -runs 1 -v",
		seed, r.world.now, r.failure, r.setup, &r.world.trace, t.Name(), seed)
}

// sum contains totals of several runs.
type sum struct {
	seeds, violations       int
	simulated, took         time.Duration
	events, entries         int
	called, answered, reads int
	watchedEvents           int
	messages, snapshots     int
	faults, marks           map[string]int
}

func newSum() *sum { return &sum{faults: map[string]int{}, marks: map[string]int{}} }

func (s *sum) add(w *world) {
	s.seeds++
	s.simulated += w.now
	s.events += w.events
	s.entries += len(w.oracle.entries)
	s.messages += w.network.messages
	s.snapshots += w.network.snapshots
	s.watchedEvents += w.watchedEvents
	for _, o := range w.history {
		s.called++
		if o.done && !o.unknown {
			s.answered++
			if o.kind == opRange || o.kind == opSerializable {
				s.reads++
			}
		}
	}
	for name, n := range w.nemesis.count {
		s.faults[name] += n
	}
	for name, n := range w.marks {
		s.marks[name] += n
	}
}

func (s *sum) String() string {
	var b strings.Builder
	seconds := s.took.Seconds()
	fmt.Fprintf(&b, "%d seeds in %v (%.1f a second), %.2f hours simulated (%.0f times as fast as real time), %d violations\n",
		s.seeds, s.took.Round(time.Millisecond), float64(s.seeds)/seconds, s.simulated.Hours(), s.simulated.Seconds()/seconds, s.violations)
	fmt.Fprintf(&b, "%d operations called, %d answered, %d of them reads; %d events received by watches; %d entries; %d messages, %d snapshots sent; %d events\n",
		s.called, s.answered, s.reads, s.watchedEvents, s.entries, s.messages, s.snapshots, s.events)
	total := 0
	for _, n := range s.faults {
		total += n
	}
	fmt.Fprintf(&b, "%d faults, one in %.1f s:", total, s.simulated.Seconds()/float64(max(total, 1)))
	for _, name := range slices.Sorted(maps.Keys(s.faults)) {
		fmt.Fprintf(&b, " %s %d,", name, s.faults[name])
	}
	b.WriteString("\nseen:")
	for _, name := range slices.Sorted(maps.Keys(s.marks)) {
		fmt.Fprintf(&b, " %s %d,", name, s.marks[name])
	}
	return strings.TrimRight(b.String(), ",")
}

// requiredMarks are events that must happen in at least one run. Otherwise the
// test would prove little.
var requiredMarks = []string{
	"candidate crashed before its vote was durable",
	"no leader during recovery",
	"request waits for a replay",
	"request waits for the data of a new member",
	"change of the members refused",
	"connection opened by the other side",
	"clock stepped",
	"crash during a change of the members",
	"disk full",
	"expiry by a former leader refused",
	"follower removed from two voters",
	"history through porcupine",
	"joint membership",
	"joint membership while links are cut",
	"leader changed under a read",
	"leader ended between append and commit",
	"leader paused",
	"leader removed",
	"leader removed from two voters",
	"learner promoted",
	"lease expired",
	"lease removed with its keys",
	"lease renewed through another member",
	"member replaced",
	"message duplicated",
	"message lost one way",
	"message overtaken",
	"v2 key expired",
	"power lost during operations",
	"power lost: sector garbled",
	"power lost: sector torn",
	"power lost: sector zeroed",
	"power lost: unsynced sector kept",
	"power lost: unsynced sector lost",
	"read of a compacted revision",
	"read refused",
	"refused: permission denied",
	"refused: revision of auth store is old",
	"refused: user name is empty",
	"removed member stopped",
	"renewed lease expired",
	"request of a user permitted",
	"restore failed",
	"right lost before the command was applied",
	"serializable read of old data",
	"several commands in an entry",
	"snapshot for a member that was behind",
	"snapshot installed at the start",
	"snapshot transfer repeated",
	"start failed",
	"start without a log refused",
	"sync failed",
	"table lost unflushed entries",
	"unknown outcome, committed later",
	"unknown outcome, never committed",
	"voter removed",
	"lease checkpoint written",
	"lease checkpoint used",
	"lease checkpoint cleared",
	"watch ended with its right",
	"watch from a revision",
	"watch from a future revision",
	"watch of a compacted revision",
	"watch progress reported",
	"watch refused",
	"write failed",
	"write slower than an election",
}

// runSeeds runs one cluster for each seed, after change, and reports the failures.
func runSeeds(t *testing.T, change func(*world)) *sum {
	t.Helper()
	return runSomeSeeds(t, *runsFlag, change)
}

func runSomeSeeds(t *testing.T, runs uint64, change func(*world)) *sum {
	t.Helper()
	s := newSum()
	began := time.Now()
	for seed := *seedFlag; seed < *seedFlag+runs && s.violations < *failFlag; seed++ {
		r := simulateWith(t, seed, change)
		s.add(r.world)
		if r.failure != "" {
			s.violations++
			r.report(t, seed)
		}
	}
	s.took = time.Since(began)
	t.Log(s)
	return s
}

// TestSeeds runs one cluster with faults for each seed.
func TestSeeds(t *testing.T) {
	s := runSeeds(t, func(*world) {})
	if s.seeds >= enoughRuns {
		for _, name := range requiredMarks {
			if s.marks[name] == 0 {
				t.Errorf("happened in no run: %s", name)
			}
		}
		for _, f := range faults {
			if s.faults[f.name] == 0 {
				t.Errorf("no run had the fault: %s", f.name)
			}
		}
	}
}

// TestMembershipSeeds runs small clusters with many member changes and crashes,
// and little else, so that the runs are short.
func TestMembershipSeeds(t *testing.T) {
	runSeeds(t, func(w *world) {
		w.changing, w.plain = true, false
		w.traffic, w.between = 10*time.Second, 300*time.Millisecond
		w.keepEntries = max(w.keepEntries, 20) // in the end all members write at once, and none may fall behind the log
		w.think = max(w.think, 100*time.Millisecond)
		w.clients, w.watchClients = w.clients[:1], nil
	})
}

// TestDeterminism runs seeds twice and compares the traces.
func TestDeterminism(t *testing.T) {
	for seed := *seedFlag; seed < *seedFlag+5; seed++ {
		if a, b := simulate(t, seed), simulate(t, seed); a.hash != b.hash {
			t.Errorf("seed %d: trace %x, and %x when repeated", seed, a.hash, b.hash)
		}
	}
}

// Pebble's goroutines must not influence a run.
func TestDeterminism_WithPebble(t *testing.T) {
	for seed := *seedFlag; seed < *seedFlag+max(1, *runsFlag/20); seed++ {
		a, b := simulateWith(t, seed, (*world).addLyingDisks), simulateWith(t, seed, (*world).addLyingDisks)
		if a.hash != b.hash {
			t.Errorf("seed %d: trace %x, and %x when repeated", seed, a.hash, b.hash)
		}
	}
}
