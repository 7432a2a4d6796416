package scenarios

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestWatch_LeavesNoWatcherIfItEndsBeforeItsConfirmation(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		const watchers = "etcd_debugging_mvcc_watcher_total"
		p := c.program("", c.urls()...)
		<-p.Watch(within(t), "lasting", clientv3.WithCreatedNotify()) // keeps the stream open
		before := c.total(watchers)
		abandon := func(after time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), after)
			defer cancel()
			began := time.Now()
			if r, ok := <-p.Watch(ctx, "quiet"); ok || time.Since(began) != after {
				t.Errorf("the watch has returned %v after %v, want the end of its channel after %v", r, time.Since(began), after)
			}
		}
		abandon(100 * time.Microsecond) // less than a round trip
		time.Sleep(time.Second)
		thaw := c.clients.Freeze()
		abandon(time.Second)
		abandon(time.Second)
		thaw()
		time.Sleep(10 * time.Second)
		if after := c.total(watchers); after != before {
			t.Errorf("the members have %v watchers, and had %v", after, before)
		}
	})
}
