package worker

import (
	"context"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A streak is the queue.Streak that the loops of a worker share. It is safe for concurrent use.
type streak struct {
	mu      sync.Mutex
	current *failures // nil after a success
}

// failures is the state of one streak.
type failures struct {
	queue.Streak
	until time.Time // the end of its pause
}

// end records a success. It must follow the acknowledgement, which the next streak would otherwise attribute to another worker.
func (s *streak) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = nil
}

// extend records a failure, and reports whether the pauses begin with it. readQueue may block, and returns nil after an error.
func (s *streak) extend(job int64, readQueue func() *queue.Info) (began bool) {
	s.mu.Lock()
	if s.current == nil {
		s.current = new(failures)
	}
	f := s.current
	s.mu.Unlock()
	q := readQueue()

	s.mu.Lock()
	defer s.mu.Unlock()
	if f != s.current {
		return false // a concurrent job has succeeded
	}
	wasPausing := f.Pause > 0
	f.Extend(job, q)
	if f.Pause == 0 {
		return false
	}
	f.until = time.Now().Add(f.Pause)
	return !wasPausing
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
