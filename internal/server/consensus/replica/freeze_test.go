package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestInterruptions_CountAFreezeBeforeTheNextTick(t *testing.T) {
	for due, want := range map[time.Time]uint64{{}: 3, time.Now().Add(time.Hour): 3, time.Now().Add(-2 * time.Minute): 4} {
		s := Status{interruptions: 3, freezes: freezes{due: due}, electionTimeout: time.Minute}
		if got := s.Interruptions(); got != want {
			t.Errorf("with a tick due at %v: %d interruptions, want %d", due, got, want)
		}
	}
}

func TestFrozenSince_IsTheSameBeforeAndAfterATick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Status
		start := time.Now()
		for _, second := range []time.Duration{0, 1, 2, 7, 8, 9, 10, 11, 12} {
			time.Sleep(time.Until(start.Add(second * time.Second)))
			since, want := time.Now().Add(-4*time.Second), second >= 7 && second < 11
			before := s.FrozenSince(since)
			s.freezes.tick(time.Second)
			if after := s.FrozenSince(since); before != want || after != want {
				t.Errorf("second %d: %v before the tick and %v after it, want %v", second, before, after, want)
			}
		}
	})
}
