package services

import (
	"context"
	"testing"
	"time"
)

func TestCheckDrained_FindsThatHeartbeatsHaveStopped(t *testing.T) {
	withContest(t, func(c contest) {
		want := func(ctx context.Context, heartbeats Heartbeats) {
			c.Helper()
			catalog, err := Read(c.Context(), c.store.Store, "web", time.Second)
			if err != nil {
				c.Fatal(err)
			}
			got := catalog.CheckDrained(ctx, c.store.Store, catalog.Service("web"))
			if len(got) != 1 || got[0].Heartbeats != heartbeats || catalog.Service("web").Instances[0].Heartbeats != "" {
				c.Errorf("the instances are %+v, want the heartbeats %q in a copy", got, heartbeats)
			}
		}
		r := process("10.0.0.1:80", "")
		c.beat(r, "ok")
		want(c.Context(), "")
		c.drain()
		time.Sleep(recordRenewal * time.Second)
		want(c.Context(), HeartbeatsArrive)

		c.beat(r, "ok")
		time.Sleep(r.TTL - time.Second)
		want(c.Context(), HeartbeatsArrive)
		ended, cancel := context.WithCancel(c.Context())
		cancel()
		want(ended, HeartbeatsUnchecked)
		time.Sleep(3 * time.Second)
		want(c.Context(), HeartbeatsStopped)
		time.Sleep(recordTTL * time.Second)
		want(ended, HeartbeatsStopped) // only the drain mark is left
	})
}
