//go:build process

package reference

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	clusterclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// freezeMember suspends a random member while each team increments a counter without retries of its own. The freeze is
// shorter than the leases, because etcd's client keeps its renewals at a silent member.
func (d *deployment) freezeMember() {
	ctx, stop := context.WithCancel(d.t.Context())
	var counting sync.WaitGroup
	defer counting.Wait()
	defer stop()
	for _, team := range d.teams {
		increment := d.newIncrementer(team)
		increment()
		counting.Go(func() {
			for pause.For(ctx, 20*time.Millisecond) {
				increment()
			}
			increment() // fails if the member has executed an old attempt since it woke
		})
	}
	frozen := d.members[d.random.IntN(len(d.members))].process
	frozen.Pause(d.t)
	pause.For(ctx, d.timing.lease/5)
	frozen.Resume()
	d.awaitHealth()
}

// newIncrementer returns a function that writes a key of a team, and checks that its version has grown by one.
func (d *deployment) newIncrementer(team *team) func() {
	store, err := clusterclient.New(team.client(d.t).clientConfig())
	d.root.must(err)
	d.t.Cleanup(func() { store.Close() })
	key, version := team.prefix()+"increments", int64(0)
	return func() {
		ctx, cancel := context.WithTimeout(d.t.Context(), testTimeout)
		defer cancel()
		r, err := store.Put(ctx, key, "", clientv3.WithPrevKV())
		if err != nil {
			d.t.Errorf("increment %s: %v", key, err)
			return
		}
		found := r.PrevKv.GetVersion()
		if version != 0 && found != version {
			d.t.Errorf("%s has the version %d, want %d", key, found, version)
		}
		version = found + 1
	}
}
