package leader

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestTokenKeys_ExpireOnTheHour(t *testing.T) {
	view, hour := newCluster(t, 1).machine.View(), time.Now().Truncate(time.Hour)
	for age, want := range map[time.Duration]bool{
		71 * time.Hour:        false,
		73 * time.Hour:        true,
		-time.Hour:            false, // of a member whose clock was ahead
		-365 * 24 * time.Hour: true,  // it would be valid for a year
	} {
		key := state.TokenKey{Created: hour.Add(-age).Unix(), Public: true}
		if isExpired(view, hour.Add(-time.Second))(key) != want || isExpired(view, hour.Add(time.Minute))(key) {
			t.Errorf("a key that is %v old: want expired = %v, and only on the hour", age, want)
		}
	}
}
