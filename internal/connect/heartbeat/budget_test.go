package heartbeat

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

func TestBudget_DelaysNothingAtAServerWithoutAnInterval(t *testing.T) {
	var b Budget
	b.Observe(heartbeatpb.OfferOf(nil))
	for range 1000 {
		if delay := b.Spend(DelayMax); delay != 0 {
			t.Fatalf("a delay of %v", delay)
		}
	}
}

func TestBudget_IsSharedByAllRepetitionsOfAClient(t *testing.T) {
	for _, loops := range []int{1, 10} {
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			b.Observe(&heartbeatpb.Offer{IntervalMs: 500}) // one repetition a second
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
			b.Refill()
			if delay := b.Spend(DelayMax); delay != 0 {
				t.Errorf("after a confirmed heartbeat, a repetition waits for %v", delay)
			}
		})
	}
}
