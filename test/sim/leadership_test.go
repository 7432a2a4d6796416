//go:build process

package sim

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// calm gives a world three or five members, default timeouts, a light load and no faults.
func (w *world) calm(traffic time.Duration) {
	w.setup = setup{
		voters: 3 + 2*int(w.seed%2), tick: 100 * time.Millisecond, electionTicks: 10, keepEntries: 5000, flushEntries: 500,
		traffic: traffic, think: 200 * time.Millisecond, timeout: 7 * time.Second, keys: 10, recentBytes: 1000,
		delay: time.Millisecond, jitter: time.Millisecond, write: time.Millisecond, between: time.Hour,
		mix: [kinds]int{opPut: 3, opRange: 1},
	}
	w.nemesis.over = true // no message is very late
	w.members, w.clients, w.watchClients, w.oracle = nil, nil, nil, newOracle(w)
	w.oracle.genesis.Format, w.oracle.model.format = state.Format, state.Format
	for id := uint64(1); id <= uint64(w.voters); id++ {
		w.addMember(id, true)
	}
	w.addClients(2)
}

func (w *world) addClients(n int) {
	for range n {
		w.clients = append(w.clients, &client{w: w, id: len(w.clients), login: certificate("root")})
	}
}

func (w *world) term() uint64 { return w.nemesis.leader().r.Status().Term }

// runFewSeeds runs a scenario that depends little on chance with few of the seeds.
func runFewSeeds(t *testing.T, change func(*world), marks ...string) {
	t.Helper()
	s := runSomeSeeds(t, max(1, *runsFlag/12), change)
	for _, name := range marks {
		if s.marks[name] == 0 && *runsFlag >= enoughRuns {
			t.Errorf("happened in no run: %s", name)
		}
	}
}

// TestPlacementSeeds runs the task that decides hand-overs under all faults.
func TestPlacementSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		if w.seed%3 == 0 {
			w.bootstrapWithWitness()
		}
		w.placement = true
		w.oracle.genesis.Format, w.oracle.model.format = state.Format, state.Format // the task waits for a format that is served
		for _, m := range w.members {
			m.priority = w.fate.IntN(3)
		}
		w.after(w.traffic/2, func() { w.nemesis.leader().leave(func(error) {}) })
		w.after(w.traffic*3/4, func() { w.nemesis.leader().moveLeader(w.nemesis.any(), func(error) {}) })
	}, returnsToPreferred, "an operator moves leadership", "a leader leaves")
}

// TestCrashLoopSeeds kills the preferred member every 13 seconds.
func TestCrashLoopSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(110 * time.Second)
		w.placement = true
		preferred := w.members[w.fate.IntN(w.voters)]
		preferred.priority = 1
		for i := range 8 {
			w.after(time.Duration(i+1)*13*time.Second, func() { w.nemesis.kill(preferred, false) })
		}
		w.after(w.traffic, func() {
			led := 0
			for _, id := range w.leaders {
				if id == preferred.id {
					led++
				}
			}
			if led == 0 || led > 3 {
				w.fail("%v has led in %d terms", preferred, led)
			}
		})
	}, returnsToPreferred)
}

// TestSlowDiskSeeds makes the disk of the preferred leader several times slower than the others.
func TestSlowDiskSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(120 * time.Second)
		w.placement, w.think = true, 100*time.Millisecond
		var slow *member
		var term uint64
		w.after(5*time.Second, func() {
			slow, term = w.nemesis.leader(), w.term()
			slow.priority, slow.writeExtra = 1, time.Duration(8+w.fate.IntN(50))*time.Millisecond
		})
		w.after(w.traffic-time.Second, func() {
			if w.nemesis.leader() == slow || w.term() != term+1 {
				w.fail("the disk of %v is slow since term %d; %v leads in term %d", slow, term, w.nemesis.leader(), w.term())
			}
		})
	}, "leadership leaves a slow disk")
}

// TestStallSeeds lets the leader send heartbeats but no entries, as a link with a wrong MTU does.
func TestStallSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(40 * time.Second)
		for _, at := range []time.Duration{10 * time.Second, 25 * time.Second} {
			w.after(at, func() {
				stalled := w.nemesis.leader()
				w.network.narrow = stalled.id
				other := w.members[int(stalled.id)%w.voters]
				put := (&client{w: w, id: 1004, stopped: true, member: other, login: certificate("root")}).begin(opPut)
				w.after(5*time.Second, func() {
					if !put.done || put.err != nil {
						w.fail("%v cannot send entries, and after five seconds %v has no response", stalled, put)
					}
					w.network.narrow = 0
				})
			})
		}
	})
}

// TestStalledDisksSeeds stalls the disks of all followers. Another leader would not help.
func TestStalledDisksSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(25 * time.Second)
		w.after(5*time.Second, func() {
			term := w.term()
			for _, m := range w.members {
				if m.r.Status().Role != replica.Leader {
					m.writeExtra = 5 * time.Second
				}
			}
			w.after(15*time.Second, func() {
				if w.term() != term {
					w.fail("the term has changed from %d to %d", term, w.term())
				}
			})
		})
	})
}

// TestFairnessSeeds loads a healthy cluster whose disks and links have different speeds. Each request
// must finish within a few syncs and round trips, at every member.
func TestFairnessSeeds(t *testing.T) {
	runFewSeeds(t, func(w *world) {
		w.calm(5 * time.Second)
		w.think = 40 * time.Millisecond
		w.addClients(12)
		disk := time.Duration(10+w.fate.IntN(40)) * time.Millisecond
		distance := []time.Duration{0, 0, 10, 150}[w.seed/2%4] * time.Millisecond
		w.after(2*time.Second, func() {
			w.nemesis.leader().writeExtra = disk
			w.nemesis.any().writeExtra = disk
			for _, l := range w.nemesis.links() {
				w.network.slow[l] = distance
			}
		})
		w.after(w.traffic, func() {
			limit := 6*disk + 8*distance + 50*time.Millisecond
			for _, o := range w.history {
				if end := map[bool]time.Duration{true: o.ret, false: w.now}[o.done]; o.call > 3*time.Second && end-o.call > limit {
					w.fail("%v takes more than %v", o, limit)
				}
			}
		})
	})
}
