package release

import (
	"cmp"
	"time"

	"github.com/kvorum/kvorum/internal/recipe/machines"
	"github.com/kvorum/kvorum/internal/recipe/services"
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
type subject struct {
	last      machines.Machine
	withdrawn time.Time // when its report disappeared; zero while it is listed
	restarted bool      // in the current stage
	failure   string
}

// update records the target's report, which is nil if it is not listed. It reports whether a new process has followed one
// that has stopped in order.
func (s *subject) update(m *machines.Machine) (restarted bool) {
	if m == nil {
		if s.withdrawn.IsZero() {
			s.withdrawn = time.Now()
		}
		return false
	}
	before := s.last.Writer
	s.last, s.withdrawn = *m, time.Time{}
	switch {
	case m.Status == machines.Drained:
	case m.Shared:
		s.failure = cmp.Or(s.failure, sharedName)
	case m.Writer == before:
	case m.Writer.Created == before.Created:
		s.failure = cmp.Or(s.failure, crashed)
	case s.restarted:
		s.failure = cmp.Or(s.failure, restartedTwice)
	default:
		s.restarted = true
		return true
	}
	return false
}

// report returns the report by which the rollout judges the target.
func (s *subject) report(rollout int64) machines.Machine {
	m := s.last
	m.Staged = true // a new process says so only after its first attempt
	switch {
	case m.Status == machines.Drained, m.Trial.Rollout == rollout && m.Trial.Error != "":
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
