package heartbeat

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/rules/pace"
)

// A queue is a member that executes one request at a time.
type queue struct {
	mu      sync.Mutex
	free    time.Time
	longest time.Duration
}

// serve returns the latency of a request that needs some of the member's time.
func (q *queue) serve(work time.Duration) time.Duration {
	q.mu.Lock()
	took := max(time.Until(q.free), 0) + work
	q.free, q.longest = time.Now().Add(took), max(q.longest, took)
	q.mu.Unlock()
	time.Sleep(took)
	return took
}

func TestDefer_AdmitsWorkAsFastAsTheMemberServesIt(t *testing.T) {
	const machines = 2000
	for work, limit := range map[time.Duration]time.Duration{time.Millisecond: 8 * time.Second, 5 * time.Millisecond: 30 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			var member queue
			var beating, working sync.WaitGroup
			began, interval := time.Now(), pace.Clients(machines).Heartbeat()
			for i := range time.Duration(machines) {
				b := new(Budget)
				b.Observe(machines)
				beating.Go(func() {
					for due := began.Add(interval * i / machines); pause.For(ctx, time.Until(due)); due = due.Add(interval) {
						b.Responded(member.serve(100 * time.Microsecond))
					}
				})
				working.Go(func() {
					b.Defer(ctx, 2*ReadCost)
					member.serve(work)
				})
			}
			working.Wait()
			took := time.Since(began)
			cancel()
			beating.Wait()
			// A client looks for another member if a heartbeat is 1.6 s late.
			if took > limit || member.longest > 1600*time.Millisecond {
				t.Errorf("work of %v for each machine has taken %v, and one request %v", work, took, member.longest)
			}
		})
	}
}

func TestDefer_SpreadsCostlyWorkFurther(t *testing.T) {
	const machines, samples = 5000, 200
	for _, cost := range []Cost{WriteCost, 2 * WriteCost} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var working sync.WaitGroup
			for range samples {
				b := new(Budget)
				b.Observe(machines)
				ctx, cancel := context.WithCancel(t.Context())
				working.Go(func() {
					for pause.For(ctx, time.Second) {
						b.Responded(time.Millisecond)
					}
				})
				working.Go(func() { b.Defer(ctx, cost); cancel() })
			}
			working.Wait()
			if rate := machines * float64(cost) / time.Since(began).Seconds(); rate < 900 || rate > 1200 {
				t.Errorf("at a cost of %d, prompt members get %.0f requests a second", cost, rate)
			}
		})
	}
}

func TestDefer_EndsWithoutAPromptHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		b.Observe(5000)
		began := time.Now()
		b.Defer(t.Context(), WriteCost)
		first := time.Since(began)
		b.Defer(t.Context(), WriteCost)
		if first < deferMax/2 || first > deferMax || time.Since(began) != first {
			t.Errorf("the first call has taken %v, and both %v", first, time.Since(began))
		}
	})
}

func TestAllowance_FollowsTheDelayOfTheLastHeartbeat(t *testing.T) {
	var small, large Budget
	small.Observe(200)
	large.Observe(5000)
	for _, step := range []struct{ took, atLeast, atMost time.Duration }{
		{50 * time.Millisecond, 0, 0},
		{2 * time.Second, 6 * time.Second, 8 * time.Second},
		{time.Minute, allowanceMax, allowanceMax},
		{150 * time.Millisecond, 0, 0}, // the member has gathered it with others
	} {
		small.Responded(step.took)
		large.Responded(step.took)
		if got := large.Allowance(); got < step.atLeast || got > step.atMost || small.Allowance() != 0 {
			t.Errorf("after %v, the allowance is %v, and %v in a small fleet", step.took, got, small.Allowance())
		}
	}
}
