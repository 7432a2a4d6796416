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

	// successMemory is how long another worker counts as healthy after a success. It may be busy with a long job.
	successMemory = 30 * time.Second
)

// A streak is the failures of a worker since its last success. It is safe for concurrent use.
//
// A broken worker fails at once, so it is always idle, takes every retry, and uses up the attempts of good jobs. It
// therefore pauses, and the other workers take the retries. But a healthy worker with a run of bad jobs looks the same,
// and if it is the only one, its pauses merely delay the good jobs behind them. So a worker pauses only while another one
// succeeds, which it infers from the queue's number of finished jobs: during a streak, only others can raise that.
type streak struct {
	mu      sync.Mutex
	current *failures // nil after a success
}

// failures is the state of one streak.
type failures struct {
	jobs []int64 // the first different ones, up to streakMin

	finished int64     // the queue's number of finished jobs; negative until it has been read
	raised   time.Time // when that number was last seen to grow

	pause time.Duration
	until time.Time
}

// end records a success. It must follow the acknowledgement, which the next streak would otherwise attribute to another worker.
func (s *streak) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = nil
}

// extend records a failure, and reports whether the pauses begin with it. countFinished may block.
func (s *streak) extend(job int64, countFinished func() (int64, error)) (began bool) {
	s.mu.Lock()
	if s.current == nil {
		s.current = &failures{finished: -1}
	}
	f := s.current
	s.mu.Unlock()
	finished, err := countFinished()

	s.mu.Lock()
	defer s.mu.Unlock()
	if f != s.current {
		return false // a concurrent job has succeeded
	}
	if len(f.jobs) < streakMin && !slices.Contains(f.jobs, job) {
		f.jobs = append(f.jobs, job)
	}
	if err == nil {
		if f.finished >= 0 && finished > f.finished {
			f.raised = time.Now()
		}
		f.finished = finished
	}
	if len(f.jobs) < streakMin || time.Since(f.raised) > successMemory {
		f.pause = 0
		return false
	}
	began = f.pause == 0
	f.pause = min(max(time.Second, 2*f.pause), pauseMax)
	f.until = time.Now().Add(f.pause)
	return began
}

// wait waits for the end of the current pause. It returns false if ctx has ended.
func (s *streak) wait(ctx context.Context) bool {
	var left time.Duration
	s.mu.Lock()
	if s.current != nil {
		left = time.Until(s.current.until)
	}
	s.mu.Unlock()
	if left > 0 {
		pause.For(ctx, left)
	}
	return ctx.Err() == nil
}
