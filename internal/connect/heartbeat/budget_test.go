package heartbeat

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestBudget_DelaysNothingInASmallFleet(t *testing.T) {
	var b Budget
	b.Observe(200)
	for range 1000 {
		if delay := b.Spend(DelayMax) + b.Stagger(DelayMax); delay != 0 {
			t.Fatalf("a delay of %v", delay)
		}
	}
}

func TestBudget_IsSharedByAllRepetitionsOfAClient(t *testing.T) {
	for _, loops := range []int{1, 10} {
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			b.Observe(1200) // one repetition a second
			b.Observe(3)    // from a member that has just started
			for range burst {
				if delay := b.Spend(DelayMax); delay != 0 {
					t.Errorf("one of the first repetitions waits for %v", delay)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
			defer cancel()
			var repetitions atomic.Int64
			var running sync.WaitGroup
			for range loops {
				running.Go(func() {
					for b.Wait(ctx, DelayMax) {
						repetitions.Add(1)
					}
				})
			}
			running.Wait()
			if n := repetitions.Load(); n < 90 || n > 115 {
				t.Errorf("%d loops made %d repetitions in 100 s", loops, n)
			}
			if delay := b.Spend(time.Millisecond); delay > time.Millisecond {
				t.Errorf("an urgent repetition waits for %v", delay)
			}
		})
	}
}

func TestBudget_AdmitsFewerLoadsAtASlowMember(t *testing.T) {
	for latency, isDelayed := range map[time.Duration]bool{10 * time.Millisecond: false, time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			b.Observe(2500)
			began := time.Now()
			var loads sync.WaitGroup
			for range 50 {
				loads.Go(func() { _ = b.Admit(t.Context(), func() error { time.Sleep(latency); return nil }) })
			}
			loads.Wait()
			if each := time.Since(began) / 50; (isDelayed && each < 3*latency) || (!isDelayed && each != latency) {
				t.Errorf("with a latency of %v, one load was admitted every %v", latency, each)
			}
		})
	}
}
