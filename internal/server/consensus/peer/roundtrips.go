package peer

import (
	"math"
	"time"
)

// RoundTrips holds statistics of the round-trip times to a member since this one started.
type RoundTrips struct {
	Count    uint64
	Min, Max time.Duration

	mean, squares float64 // mean in seconds, and sum of squared deviations from it
}

func (t *RoundTrips) add(d time.Duration) {
	if t.Count++; t.Count == 1 || d < t.Min {
		t.Min = d
	}
	t.Max = max(t.Max, d)
	// Welford's algorithm: a plain sum of squares would lose the small differences.
	off := d.Seconds() - t.mean
	t.mean += off / float64(t.Count)
	t.squares += off * (d.Seconds() - t.mean)
}

// Mean returns the mean of the trips, 0 if there was none.
func (t RoundTrips) Mean() time.Duration { return seconds(t.mean) }

// Deviation returns the standard deviation of the trips, 0 if there was none.
func (t RoundTrips) Deviation() time.Duration {
	return seconds(math.Sqrt(t.squares / float64(max(1, t.Count))))
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
