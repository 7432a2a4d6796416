package member

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// testBatcher is a batcher whose leader responds with the IDs after a delay.
type testBatcher struct {
	*leaseBatcher
	leaderID       atomic.Uint64
	sent, inFlight atomic.Int64
}

func startBatcher(t *testing.T, delay func(leader uint64) time.Duration) *testBatcher {
	b := &testBatcher{}
	b.leaderID.Store(1)
	b.leaseBatcher = &leaseBatcher{
		leader: b.leaderID.Load, tick: 100 * time.Millisecond, overdue: time.Second,
		cutOff: func() bool { return b.leaderID.Load() == 0 },
		wake:   make(chan struct{}, 1),
		send: func(ctx context.Context, ids []state.LeaseID) (seconds []int64, _ error) {
			to := b.leaderID.Load()
			if to == 0 {
				return nil, fault.NoLeader
			}
			b.sent.Add(1)
			b.inFlight.Add(1)
			defer b.inFlight.Add(-1)
			select {
			case <-time.After(delay(to)):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			for _, id := range ids {
				seconds = append(seconds, int64(id))
			}
			return seconds, nil
		},
	}
	go b.run(t.Context())
	return b
}

// expect makes a call, and checks its result and duration.
func (b *testBatcher) expect(t *testing.T, id int64, want error, after time.Duration) {
	t.Helper()
	began := time.Now()
	seconds, err := b.call(t.Context(), []state.LeaseID{state.LeaseID(id)})
	took := time.Since(began)
	if err != want || err == nil && !slices.Equal(seconds, []int64{id}) || took < after || took > after+b.tick {
		t.Errorf("lease %d: %v, %v after %v; want %v after %v", id, seconds, err, took, want, after)
	}
}

func TestLeaseBatcher_RetryDoesNotCancelSlowRequest(t *testing.T) {
	for _, delay := range []time.Duration{1500 * time.Millisecond, 30 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			b := startBatcher(t, func(uint64) time.Duration { return delay })
			time.AfterFunc(delay-time.Millisecond, func() {
				if n := b.inFlight.Load(); n < 2 || n > leaseRequestsMax {
					t.Errorf("%d requests in flight", n)
				}
			})
			b.expect(t, 7, nil, delay)
			if synctest.Wait(); b.inFlight.Load() != 0 {
				t.Errorf("%d requests outlive their call", b.inFlight.Load())
			}
		})
	}
}

func TestLeaseBatcher_CombinesCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startBatcher(t, func(uint64) time.Duration { return 5 * time.Millisecond })
		for id := range int64(100) {
			go b.expect(t, id, nil, 5*time.Millisecond)
			synctest.Wait()
		}
		if time.Sleep(time.Second); b.sent.Load() != 2 {
			t.Errorf("%d requests for 100 calls", b.sent.Load())
		}
	})
}

func TestLeaseBatcher_OverlapsRequestsToDistantLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trip = 300 * time.Millisecond
		b := startBatcher(t, func(uint64) time.Duration { return trip })
		b.expect(t, 0, nil, trip)
		for id := range int64(1000) {
			go b.expect(t, id, nil, trip)
			time.Sleep(3 * time.Millisecond)
		}
		if time.Sleep(time.Second); b.sent.Load() > 100 {
			t.Errorf("%d requests for 1000 calls", b.sent.Load())
		}
	})
}

func TestLeaseBatcher_RetriesOnlyUndecidedCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startBatcher(t, func(uint64) time.Duration { return time.Millisecond })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go b.expect(t, 6, nil, time.Millisecond) // the next two calls share a request
		synctest.Wait()
		go b.expect(t, 7, nil, time.Millisecond)
		if _, err := b.call(ctx, []state.LeaseID{leader.Undecided}); err != fault.Timeout {
			t.Errorf("an undecided call ended with %v", err)
		}
		if n := b.sent.Load(); n < 5 || n > 12 {
			t.Errorf("%d requests in ten ticks", n)
		}
	})
}

func TestLeaseBatcher_FollowsNewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startBatcher(t, func(leader uint64) time.Duration { return time.Duration(2-leader) * time.Hour })
		time.AfterFunc(250*time.Millisecond, func() { b.leaderID.Store(0) })
		time.AfterFunc(450*time.Millisecond, func() { b.leaderID.Store(2) })
		b.expect(t, 7, nil, 450*time.Millisecond)
	})
}

func TestLeaseBatcher_FailsOverWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startBatcher(t, func(uint64) time.Duration { return time.Hour })
		time.AfterFunc(400*time.Millisecond, func() { b.leaderID.Store(0) })
		b.expect(t, 7, fault.TimeoutConnectionLost, time.Second) // sent before the leader was lost
		b.expect(t, 8, fault.TimeoutConnectionLost, time.Second)
	})
}
