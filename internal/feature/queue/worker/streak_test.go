package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/queue"
)

func TestStreak_PausesOnlyWhileAnotherWorkerSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const success = 0
		var s streak
		for i, attempt := range []struct {
			job, finished int64
			seconds       float64
		}{
			{1, 5, 0}, {2, 5, 0}, {3, 5, 0}, {4, 5, 0}, // it is alone
			{1, 6, 1}, {2, 7, 2}, {3, 8, 4}, {4, 9, 8}, // another worker succeeds
			{5, 9, 10}, {6, 9, 10}, {7, 9, 10}, {8, 9, 0}, // and stops
			{success, 10, 0}, {5, 10, 0}, {6, 10, 0}, {7, 10, 0}, // its own success does not count
			{success, 11, 0}, {1, 12, 0}, {1, 13, 0}, {1, 14, 0}, {2, 15, 0}, {3, 16, 1}, // nor do retries of one job
		} {
			began := time.Now()
			if attempt.job == success {
				s.end()
			} else {
				s.extend(attempt.job, func() *queue.Info {
					var q queue.Info
					q.Total = attempt.finished
					return &q
				})
			}
			if !s.wait(t.Context()) || time.Since(began).Seconds() != attempt.seconds {
				t.Errorf("attempt %d: paused for %v, want %v s", i, time.Since(began), attempt.seconds)
			}
		}
	})
}
