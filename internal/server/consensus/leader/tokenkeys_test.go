package leader

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestTokenKeys_Age(t *testing.T) {
	now := time.Now()
	for age, current := range map[time.Duration]bool{
		0:                     true,
		23 * time.Hour:        true,
		25 * time.Hour:        false,
		-time.Hour:            true,  // of a leader whose clock was ahead
		-365 * 24 * time.Hour: false, // it would sign for a year
	} {
		if isCurrent(state.TokenKey{Created: now.Add(-age).Unix()}, now) != current {
			t.Errorf("a key that is %v old: current is not %v", age, current)
		}
	}
}
