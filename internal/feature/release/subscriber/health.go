package subscriber

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
)

const (
	healthPause = 250 * time.Millisecond // between the health checks within Target.HealthGrace

	// SlowHealth is how long a health check without a timeout, or its grace, may delay newer content.
	// If every change ended it at once, no check would finish in a folder that changes often.
	SlowHealth = services.DefaultTTL
)

// errSuperseded ends a health check in favor of newer content. It says nothing about the content that was being checked.
var errSuperseded = errors.New("the configuration has changed again")

// checkHealth calls Health, and repeats a failed call if the target has a grace. ctx ends when a candidate is withdrawn.
func (f *Subscriber) checkHealth(ctx context.Context, t *Target, s *Snapshot) error {
	grace := t.HealthGrace
	if s.IsCandidate() && t.hasPassed {
		// The reload is over, so a failure is evidence. A service that crashes may be back before the next call.
		grace = 0
	}
	for began := time.Now(); ; {
		err := f.callHealth(ctx, t, s)
		t.hasPassed = t.hasPassed || err == nil
		if err == nil || time.Since(began) >= grace || !pause.For(ctx, healthPause) {
			return err
		}
		if time.Since(began) >= SlowHealth && f.isSuperseded(t, s) { // a long grace must not delay a repair
			return errSuperseded
		}
	}
}

// isSuperseded reports whether newer content waits for the attempt of a snapshot.
func (f *Subscriber) isSuperseded(t *Target, s *Snapshot) bool {
	return f.source.hasNewer(s) || (t.participant != nil && t.participant.offersOther(s.Release))
}

// callHealth calls Health once, until its timeout, or else until newer content waits for it.
func (f *Subscriber) callHealth(ctx context.Context, t *Target, s *Snapshot) error {
	if t.HealthTimeout > 0 {
		ctx, cancel := context.WithTimeoutCause(ctx, t.HealthTimeout, fmt.Errorf("timed out after %v", t.HealthTimeout))
		defer cancel()
		return t.Health(ctx)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() {
		for delay := SlowHealth; pause.For(ctx, delay); delay = HealthInterval {
			if f.isSuperseded(t, s) {
				cancel(errSuperseded)
			}
		}
	})
	err := t.Health(ctx)
	if err != nil && context.Cause(ctx) == errSuperseded {
		return errSuperseded
	}
	return err
}

// hasNewer reports whether the keys of a snapshot may have changed since it was taken.
func (s *source) hasNewer(taken *Snapshot) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.readers[taken.target]
	return r.reset || slices.ContainsFunc(r.inputs, func(in input) bool { return in.changed > taken.changed })
}
