package publisher

import (
	"cmp"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
)

// The reasons for which the publisher fails a target that reports no error.
const (
	crashed        = "its process was replaced without stopping in order: it has crashed, or another one uses its name"
	restartedTwice = "it has restarted twice during the stage"
	sharedName     = "several processes use its name; give each its own"
)

// restartMax is how long a target may stay away after an orderly stop: as long as one that falls silent.
const restartMax = services.DefaultTTL

// A subject is a selected target, with what the publisher has seen of its processes (RO6).
//
// The publisher recognizes a new process by the writer of the report. An orderly stop deletes the report, so the successor creates it
// again, with a new creation revision. After a crash, the successor overwrites the report, which keeps its creation revision. One
// orderly restart in a stage repeats the observation, and a second one fails the stage.
//
// A crash normally fails the stage. But a report outlives its process for some seconds, so a process that has said nothing
// about the candidate may have died before the rollout, or else as soon as it received the candidate. The publisher cannot
// tell which, so it allows one more try: the successor must first run without the candidate, and then take it.
//
// A poller that does not name its process never announces a stop, and may apply keys by starting again. So its restart is
// no evidence of a crash, and counts as an orderly one. A crash loop still fails, by its second restart.
type subject struct {
	last      machines.Machine
	withdrawn time.Time // when its report disappeared; zero while it is listed
	restarted bool      // in the current stage
	orderly   bool      // before that restart, its report was withdrawn
	tried     bool      // a report has mentioned the candidate
	replacing bool      // the process follows one that has crashed, and has not yet run without the candidate
	failure   string
	reported  machines.Trial // its first error in this rollout, which no later report revokes
}

// update records the target's report, which is nil if it is not listed. It reports whether the observation begins again
// with a new process.
func (s *subject) update(m *machines.Machine, rollout int64) (restarted bool) {
	if m == nil {
		if s.withdrawn.IsZero() {
			s.withdrawn = time.Now()
		}
		return false
	}
	before := s.last.Writer
	s.last, s.withdrawn = *m, time.Time{}
	isCrash := m.Writer.Created == before.Created && !m.Unidentified
	switch {
	case m.Status == machines.Drained:
	case m.Shared:
		s.failure = cmp.Or(s.failure, sharedName)
	case m.Writer == before:
	case isCrash && (s.tried || s.restarted):
		s.failure = cmp.Or(s.failure, crashed)
	case s.restarted:
		s.failure = cmp.Or(s.failure, restartedTwice)
	default:
		s.restarted, s.replacing, restarted = true, isCrash, true
		s.orderly = m.Writer.Created != before.Created
	}

	hasCandidate := m.Trying || m.Trial.Rollout == rollout
	if s.replacing && hasCandidate {
		s.failure = cmp.Or(s.failure, crashed)
	}
	s.tried = s.tried || hasCandidate
	s.replacing = s.replacing && m.Seen == 0
	return restarted
}

// hasLeft reports whether the target has stopped in order, without any sign of a failure, and is not back.
func (s *subject) hasLeft() bool {
	return !s.withdrawn.IsZero() && s.last.Status != machines.Silent && s.failure == "" && s.reported.Error == ""
}

// report returns the report by which the rollout judges the target.
func (s *subject) report(rollout int64) machines.Machine {
	m := s.last
	m.Staged = true // a new process says so only after its first attempt
	switch {
	case m.Status == machines.Drained:
	case s.reported.Error != "":
		m.Trial = s.reported
	case s.failure != "":
		m.Trial = machines.Trial{Rollout: rollout, Error: s.failure, Broken: s.failure != sharedName}
	case s.withdrawn.IsZero():
	case time.Since(s.withdrawn) < restartMax:
		m.Trial = machines.Trial{} // the confirmation has ended with its process
	default:
		m.Status = machines.Silent
	}
	return m
}
