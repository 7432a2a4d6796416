package member

import (
	"testing"
	"time"
)

func TestPauses_AreRecentUntilTheMemberHasSettled(t *testing.T) {
	var p pauses
	start := time.Now()
	for _, second := range []time.Duration{0, 1, 2, 7, 8, 9, 10, 11, 12} {
		now, want := start.Add(second*time.Second), second >= 7 && second < 11
		before := p.recent(now)
		p.observe(now)
		if after := p.recent(now); before != want || after != want {
			t.Errorf("second %d: %v before the sample and %v after it, want %v", second, before, after, want)
		}
	}
}
