package browser

import (
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestMachines_ShowsWhyAChangeWasRejected(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.sees("No machine reports its configuration.")
	p.sees("sync /config/ ./config --report")
	store := kvstore.NewStore(cluster.Client().ActiveConnection())
	applied := put(t, cluster.Client(), "/c/limit", "good value")
	seen := put(t, cluster.Client(), "/c/limit", "bad value")
	var heartbeats sync.WaitGroup
	t.Cleanup(heartbeats.Wait)
	for name, reason := range map[string]string{"web1": "", "web2": "unexpected <b>"} {
		r := machines.Report{Machine: name, Target: "/etc/shop", Prefixes: []string{"/c/"}, Seen: seen, Error: reason}
		r.Revision, r.Keys = applied, 1
		heartbeats.Go(func() {
			var sender machines.Sender
			for ctx := t.Context(); ctx.Err() == nil; pause.For(ctx, time.Second) {
				_ = sender.Send(ctx, store, r) // the page shows whether it has succeeded
			}
		})
	}
	p.sees("1 of 2 configurations current. 1 failed.")
	p.sees("unexpected <b>")
	p.await("the page to fit the window", "document.documentElement.scrollWidth <= innerWidth")
	p.click("Review and undo")
	p.sees("good value")
	p.click("Restore")
	p.sees("Restored /c/")
}
