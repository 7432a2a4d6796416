package worker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
)

const (
	streakMin = 3 // failures of different jobs before the first pause
	pauseMax  = 10 * time.Second

	streakJobsMax = 10_000 // beyond it, a streak forgets its oldest job
)

// A streak is the failures of a worker since its last success. It is safe for concurrent use.
//
// A broken worker fails at once, so it is always idle, takes every retry, and uses up the attempts of good jobs. It
// therefore pauses, and the other workers take the retries. But a healthy worker with a run of bad jobs looks the same,
// and its pauses delay the good jobs behind them. So the pauses stay short, and each job causes at most one.
type streak struct {
	mu    sync.Mutex
	jobs  []int64
	pause time.Duration
	until time.Time
}

// record records the end of an attempt, and reports whether the pauses begin with it.
func (s *streak) record(job int64, failed bool) (began bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !failed {
		s.jobs, s.pause, s.until = nil, 0, time.Time{}
		return false
	}
	if slices.Contains(s.jobs, job) {
		return false
	}
	if s.jobs = append(s.jobs, job); len(s.jobs) > streakJobsMax {
		s.jobs = s.jobs[1:]
	}
	if len(s.jobs) >= streakMin {
		s.pause = min(max(time.Second, 2*s.pause), pauseMax)
		s.until = time.Now().Add(s.pause)
	}
	return len(s.jobs) == streakMin
}

// wait waits for the end of the current pause. It returns false if ctx has ended.
func (s *streak) wait(ctx context.Context) bool {
	s.mu.Lock()
	left := time.Until(s.until)
	s.mu.Unlock()
	if left > 0 {
		pause.For(ctx, left)
	}
	return ctx.Err() == nil
}
