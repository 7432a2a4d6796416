package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

func TestOpenLoop_DoesNotWaitForResponses(t *testing.T) {
	t.Parallel()
	due := []time.Duration{0, 0, 50 * time.Millisecond}
	var all sync.WaitGroup
	all.Add(len(due))
	failure := errors.New("failure")
	r := openLoop(t.Context(), due, func(_ context.Context, i int) error {
		all.Done()
		all.Wait()
		if i == 1 {
			return failure
		}
		return nil
	})
	if r.latency.Count() != 3 || r.latency.Max() < due[2] || r.failed != 1 || r.firstError != failure {
		t.Errorf("%d calls, longest %v, %d failed: %v", r.latency.Count(), r.latency.Max(), r.failed, r.firstError)
	}
}

func TestSchedule_HasTheRate(t *testing.T) {
	due := schedule(rand.New(rand.NewPCG(1, 2)), 1000, 10*time.Second)
	last := due[len(due)-1]
	if len(due) != 10_000 || !slices.IsSorted(due) || (last-10*time.Second).Abs() > time.Second {
		t.Errorf("%d requests in %v", len(due), last)
	}
}

func TestBounds_CloseInOnTheLimit(t *testing.T) {
	for limit := 20; limit < 100_000; limit += 1 + limit/50 {
		var b bounds
		steps := 0
		for nodes := 4000; nodes > 0 && steps < 100; nodes, steps = b.next(), steps+1 {
			if nodes <= limit {
				b.passed = nodes
			} else {
				b.failed = nodes
			}
		}
		near := 2700 <= limit && limit < 6000
		if b.passed > limit || b.failed <= limit || b.failed-b.passed > b.passed/8 || near && steps > 5 {
			t.Errorf("limit %d: %+v after %d steps", limit, b, steps)
		}
	}
}
