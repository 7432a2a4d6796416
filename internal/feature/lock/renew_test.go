package lock

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// respondAfter executes a call at once, and delays its response.
func respondAfter(c memstore.Call, delay time.Duration) error {
	err := c.Execute()
	if !pause.For(c.Context, delay) {
		return status.FromContextError(c.Context.Err()).Err()
	}
	return err
}

func TestAcquire_SlowRenewalsDoNotBlockTheLock(t *testing.T) {
	for delay, isUsable := range map[time.Duration]bool{ttl * 2 / 5: true, time.Hour: false} {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			holder := hold(t, s.Store, Request{Name: "l"})
			slow := startWaiter(t, s.Client(func(c memstore.Call) error {
				if c.Method == "LeaseKeepAlive" {
					return respondAfter(c, delay)
				}
				return c.Execute()
			}), Request{Name: "l"})
			next := startWaiter(t, s.Store, Request{Name: "l"})
			time.Sleep(3 * ttl)
			release(t, s.Store, holder.Grant)
			time.Sleep(2 * ttl) // a grant of the slow waiter expires
			if slow.holds() != isUsable || !next.holds() {
				t.Errorf("with renewals of %v, the slow waiter has held: %v; the next: %v", delay, slow.holds(), next.holds())
			}
		})
	}
}

func TestAcquire_KeepsItsPlaceWhileAllCallsTimeOut(t *testing.T) {
	for length := ttl; length < 2*ttl; length += time.Second {
		withStore(t, func(t *testing.T, s *memstore.Store) {
			var isOut atomic.Bool
			holder := acquire(t, s.Store, Request{Name: "l"})
			w := startWaiter(t, s.Client(func(c memstore.Call) error {
				if isOut.Load() {
					return respondAfter(c, time.Hour)
				}
				return c.Execute()
			}), Request{Name: "l", Timeout: time.Second})
			time.Sleep(time.Second)
			isOut.Store(true)
			release(t, s.Store, holder)
			time.Sleep(length)
			isOut.Store(false)
			time.Sleep(ttl)
			if !w.holds() {
				t.Errorf("the waiter does not hold after an outage of %v", length)
			}
		})
	}
}
