package replica

import (
	"testing"
	"time"
)

func TestInterruptions_CountAFreezeBeforeTheNextTick(t *testing.T) {
	for frozenAfter, want := range map[time.Time]uint64{{}: 3, time.Now().Add(time.Hour): 3, time.Now().Add(-time.Second): 4} {
		s := Status{interruptions: 3, frozenAfter: frozenAfter}
		if got := s.Interruptions(); got != want {
			t.Errorf("with a tick due by %v: %d interruptions, want %d", frozenAfter, got, want)
		}
	}
}
