package worker

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStreak_PausesOnceForEachFailedJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s streak
		for i, attempt := range []struct {
			job     int64
			failed  bool
			seconds float64
		}{
			{1, true, 0}, {1, true, 0}, {1, true, 0}, {2, true, 0},
			{3, true, 1}, {4, true, 2}, {3, true, 0}, {5, true, 4}, {6, true, 8}, {7, true, 10},
			{8, false, 0}, {5, true, 0}, {6, true, 0}, {7, true, 1},
		} {
			began := time.Now()
			s.record(attempt.job, attempt.failed)
			if !s.wait(t.Context()) || time.Since(began).Seconds() != attempt.seconds {
				t.Errorf("attempt %d: paused for %v, want %v s", i, time.Since(began), attempt.seconds)
			}
		}
	})
}
