package replica

import "time"

// freezeMin is the shortest freeze that Status.FrozenSince reports. A busy host delays a tick by less than a second, and
// other members regard a connection as lost after a few seconds.
const freezeMin = 1500 * time.Millisecond

// freezes notices when the member has not been running: after SIGSTOP, in a suspended virtual machine, or on a host that
// swaps. The raft loop is the sampler, since it wakes for each tick anyway.
//
// It would be simpler to count a freeze at the first tick after it. But a process that resumes runs all its goroutines at
// once, and may serve a request before that tick. So readers also compare the clock with the time at which the next tick is
// due. The replica publishes a copy with each status, which they read without a lock.
type freezes struct {
	due     time.Time // of the next tick; zero before the first
	resumed time.Time // the first tick after the last freeze of at least freezeMin
}

// overdue returns by how much the next tick is late.
func (f freezes) overdue() time.Duration {
	if f.due.IsZero() {
		return 0
	}
	return time.Since(f.due)
}

// tick records a tick, and returns by how much it is late.
func (f *freezes) tick(interval time.Duration) (late time.Duration) {
	now := time.Now()
	if late = f.overdue(); late >= freezeMin {
		f.resumed = now
	}
	f.due = now.Add(interval)
	return late
}

// FrozenSince reports whether the member has been frozen for more than about a second at any time since t.
func (s *Status) FrozenSince(t time.Time) bool {
	return s.freezes.resumed.After(t) || s.freezes.overdue() >= freezeMin
}

// Interruptions returns a number that increases whenever this member may have fallen behind: while it has no active
// leader, and when it was frozen for an election timeout, which is enough for the others to elect a new leader.
func (s *Status) Interruptions() uint64 {
	if s.freezes.overdue() > s.electionTimeout {
		return s.interruptions + 1
	}
	return s.interruptions
}
