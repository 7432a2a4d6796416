//go:build process

package world

import (
	"sync/atomic"
	"time"
)

// disturbances records the faults. They excuse as few machines as possible from the guarantees of recovery: the one that
// they strike, the clients behind it, and all others only while the cluster has no majority.
type disturbances struct {
	inProgress atomic.Int64 // without those that last for good
	outages    atomic.Int64 // the number of those that excuse everybody
	changed    atomic.Int64 // the time.Duration at which one last began or ended
	calmSince  atomic.Int64 // the time.Duration at which the last one ended; 0: none has
}

// disturb records a fault, which lasts until end is called.
func (w *world) disturb(h harm) (end func()) {
	w.changed.Store(int64(w.now()))
	lower := both(raise(&w.inProgress), w.jobs.hazards.begin(hazard{losses: lossesPerFault}))
	if h == outage {
		lower = both(lower, raise(&w.outages))
	}
	return func() {
		w.changed.Store(int64(w.now()))
		w.calmSince.Store(int64(w.now()))
		w.folderLags.Store(w.runs(folderWorkload))
		lower()
	}
}

// strike injects a fault into a machine, and excuses it until end is called.
func (m *machine) strike(inject injection) (end func()) {
	recorded := both(m.w.disturb(upset), raise(&m.faults))
	return both(inject(m), recorded)
}

// isExcused reports whether a fault of the machine or its route is in progress.
func (m *machine) isExcused() bool {
	return m.w.excuses("a machine with a fault", m.faults.Load() > 0) ||
		m.w.excuses("a machine behind a route with a fault", m.route() != nil && m.route().faults.Load() > 0)
}

// excuses is exempts for the consequences of a fault. A planned run has none.
func (w *world) excuses(what string, applies bool) bool {
	return w.exempts(what, applies && !isPlanned(w.schedule))
}

// exempts returns applies, and counts the uses of an exemption for the report. Each check that is skipped or relaxed goes through it.
func (w *world) exempts(what string, applies bool) bool {
	if applies {
		w.tally.add(excused+what, 1)
	}
	return applies
}

// isMute reports whether no request of the machine can reach the cluster, because of a fault of its own or its route.
func (m *machine) isMute() bool { return m.mutes.Load() > 0 || m.route() != nil && m.route().isMute() }

func (m *machine) isRunning() (running bool) {
	m.processes.Range(func(any, any) bool {
		running = true
		return false
	})
	return running
}

// isOut reports whether the cluster may be unable to serve anybody. A member that is replacing its data counts as failed.
func (w *world) isOut() bool {
	failed := w.countMembers((*machine).isExcused)
	if w.reduced.Load() && !w.hasLostMember() {
		failed++
	}
	return w.excuses("all machines during an outage", failed > 1 || w.outages.Load() > 0)
}

func (w *world) countMembers(matches func(*machine) bool) (count int) {
	for _, name := range memberNames {
		if matches(w.machines[name]) {
			count++
		}
	}
	return count
}

func (w *world) isDisturbed() bool { return w.inProgress.Load() > 0 }

// isCalmSince reports whether no fault has been in progress since a time.
func (w *world) isCalmSince(t time.Duration) bool {
	return !w.isDisturbed() && time.Duration(w.calmSince.Load()) <= max(t, 0)
}

// awaitCalm waits until the last fault, if there was one, has been over for a time. No fault may be in progress.
func (w *world) awaitCalm(length time.Duration) {
	if since := time.Duration(w.calmSince.Load()); since > 0 {
		time.Sleep(since + length - w.now())
	}
}
