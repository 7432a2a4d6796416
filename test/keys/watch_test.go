package keys

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestWatch_LeavesNoWatcherIfItEndsBeforeItsConfirmation(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		const watchers = "etcd_debugging_mvcc_watcher_total"
		p := c.User().Client()
		<-p.Watch(within(t), "lasting", clientv3.WithCreatedNotify()) // keeps the stream open
		before := c.Total(watchers)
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
		thaw := c.Clients.Freeze()
		abandon(time.Second)
		abandon(time.Second)
		thaw()
		time.Sleep(10 * time.Second)
		if after := c.Total(watchers); after != before {
			t.Errorf("the members have %v watchers, and had %v", after, before)
		}
	})
}

func TestWatch_IsNotDelayedByThoseThatEndedDuringAnOutage(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		p := c.User().Client()
		lasting := p.Watch(t.Context(), "key")
		thaw := c.Clients.Freeze()
		for range 1000 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			p.Watch(ctx, "quiet")
			cancel()
		}
		time.AfterFunc(time.Millisecond, thaw)
		began := time.Now()
		next := p.Watch(within(t), "key")
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the confirmation has taken %v", took)
		}
		_, err := p.Put(within(t), "key", "value")
		must(t, err)
		if a, b := <-lasting, <-next; len(a.Events) != 1 || len(b.Events) != 1 {
			t.Errorf("the watchers have received %v and %v", a, b)
		}
	})
}
