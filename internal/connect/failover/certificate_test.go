package failover

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

func TestReconnect_InterruptsNoRequest(t *testing.T) {
	simulate(t, 1, func(t *testing.T, c *cluster) {
		m := c.members[0]
		m.work.Store(int64(time.Second))
		var requests sync.WaitGroup
		defer requests.Wait()
		requests.Go(func() {
			if _, err := c.Get(t.Context(), "k"); err != nil || m.calls.Load() != 1 {
				t.Errorf("a read was sent %d times: %v", m.calls.Load(), err)
			}
		})
		requests.Go(func() {
			attempts := 0
			err := c.pool.Send(t.Context(), Always, func(ctx context.Context, _ *Endpoint) error {
				attempts++
				pause.For(ctx, time.Second)
				return ctx.Err()
			})
			if err != nil || attempts != 1 {
				t.Errorf("a long poll was sent %d times: %v", attempts, err)
			}
		})
		time.Sleep(time.Second / 2)
		if replaced, _ := c.pool.reconnect(t.Context(), c.pool.Endpoints()[0]); !replaced {
			t.Error("the connection was not replaced")
		}
	})
}
