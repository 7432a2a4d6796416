package browser

import (
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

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

func TestMachines_DoNotHideWhatIsDrained(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	r := machines.Report{Machine: "web1", Target: "/etc/shop", Prefixes: []string{"/c/"}, Error: "the check has failed"}
	if err := new(machines.Sender).Send(t.Context(), kvstore.NewStore(c.ActiveConnection()), r); err != nil {
		t.Fatal(err)
	}
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.call("PUT", "services/kvorum-sync/"+r.ID()+"/drain", nil)
	p.sees("1 drained.")
	p.sees("the check has failed")

	// This lease is as short as the report's own after three minutes without a heartbeat.
	lease, err := c.Grant(t.Context(), 120)
	if err == nil {
		_, err = c.Put(t.Context(), "/kvorum/services/kvorum-sync.state/"+r.ID(), "", clientv3.WithIgnoreValue(), clientv3.WithLease(lease.ID))
	}
	if err != nil {
		t.Fatal(err)
	}
	p.sees("its heartbeats have stopped; the check has failed")
}
