package publisher

import (
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
)

func TestSubject_ForgivesOnlyACrashThatTheCandidateMayNotHaveCaused(t *testing.T) {
	const rollout = 7
	starting := func(process int64) machines.Machine {
		return machines.Machine{Writer: services.Writer{Process: process, Created: 1}} // no process deletes its report
	}
	current := func(process int64) machines.Machine {
		m := starting(process)
		m.Seen = 1
		return m
	}
	candidate := func(process int64) machines.Machine {
		m := current(process)
		m.Trial.Rollout = rollout
		return m
	}
	for name, c := range map[string]struct {
		reports []machines.Machine
		failure string
	}{
		"dead before the rollout":                 {[]machines.Machine{starting(2), current(2), candidate(2)}, ""},
		"crashed with the candidate":              {[]machines.Machine{candidate(1), current(2)}, crashed},
		"crashes whenever it takes the candidate": {[]machines.Machine{current(2), starting(3)}, crashed},
		"the successor starts with the candidate": {[]machines.Machine{starting(2), candidate(2)}, crashed},
	} {
		s := subject{last: current(1)}
		for _, m := range c.reports {
			s.update(&m, rollout)
		}
		if s.failure != c.failure {
			t.Errorf("%s: the failure is %q, want %q", name, s.failure, c.failure)
		}
	}
}
