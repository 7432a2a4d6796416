//go:build process

package world

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

const (
	directProbeName = "direct-probe"
	proxyProbeName  = "proxy-probe"
)

// The times that docs/guides/reliability.md promises for a single fault.
const (
	failoverTime = 3 * time.Second                     // from the start of a put until a watcher receives it
	removalTime  = services.DefaultTTL + 3*time.Second // from the death of an instance until nobody resolves it
)

// leeway allows for a repeated election, unless the run is strict.
func (w *world) leeway() time.Duration {
	if w.exempts("the times of a single fault, by 2 s", !w.Strict) {
		return 2 * time.Second
	}
	return 0
}

// watchFailoverTime allows an idle watch in a large fleet the five seconds of docs/reference/scale.md to leave its member, instead of one.
func (w *world) watchFailoverTime() time.Duration {
	if w.Limits[simhook.PacedClients.Name] > 0 {
		return failoverTime + 4*time.Second
	}
	return failoverTime
}

// settleTime is how long the previous fault must be over for the next one to count as single.
const settleTime = 5 * time.Second

// startProbes starts a client of the members and one of the proxy, for a single fault that is about to strike a target. None of
// their writes may fail, and each must reach their watch within failoverTime. They continue for a moment after stop is called.
func (w *world) startProbes(target string) (stop func()) {
	if w.exempts("the times of a fault that may follow another", w.hasLostMember() || w.isDisturbed() || target == previousRole) {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(w.ctx, recoveryTime)
	var probes sync.WaitGroup
	for _, name := range []string{directProbeName, proxyProbeName} {
		if m := w.machines[name]; !m.isExcused() && (m.route() == nil || m.route().name != target) {
			probes.Go(func() { w.broken(progress, m.start().run(func(p *process) error { return p.probe(ctx) })) })
		}
	}
	time.Sleep(time.Second)
	return func() {
		time.Sleep(time.Second)
		cancel()
		probes.Wait()
	}
}

func (p *process) probe(running context.Context) error {
	w, key := p.w, "/probes/"+p.name
	c := p.connect(rootUser)
	defer c.Close()
	var slowest time.Duration
	var changes clientv3.WatchChan
	for ok := true; ok; ok = pause.For(running, 200*time.Millisecond) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
		written, err := c.Put(ctx, key, "")
		if took := time.Since(began); took > failoverTime+w.leeway() {
			err = fmt.Errorf("the put alone has taken %v", took)
		}
		if err == nil {
			if changes == nil {
				changes = c.Watch(p.ctx, key, clientv3.WithRev(written.Header.Revision))
			}
			err = awaitChange(ctx, changes, written.Header.Revision)
		}
		cancel()
		if slowest = max(slowest, time.Since(began)); err != nil || slowest > w.watchFailoverTime()+w.leeway() {
			return fmt.Errorf("after a single fault, a change by %s has taken %v (error: %v)", p.name, slowest, err)
		}
	}
	w.logf("the slowest change by %s has taken %v", p.name, slowest)
	w.tally.add(checked+"clients timed through a single fault", 1)
	return nil
}

func awaitChange(ctx context.Context, changes clientv3.WatchChan, revision int64) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case r := <-changes:
		if len(r.Events) != 1 || r.Events[0].Kv.ModRevision != revision {
			return fmt.Errorf("the watch yields %v instead of revision %d: %v", r.Events, revision, r.Err())
		}
		return nil
	}
}

// expectRemoval checks that the instance of a machine that a single fault has just struck disappears within removalTime,
// unless cancel is called earlier.
func (w *world) expectRemoval(m *machine) (cancel func()) {
	ctx, cancel := context.WithCancel(w.ctx)
	w.running.Go(func() {
		if !w.runs(registryWorkload) || !pause.For(ctx, removalTime+w.leeway()) {
			return
		}
		for _, name := range w.programNames() {
			if dead := w.machines[name]; dead == m || dead.route() == m {
				if err := w.checkResolved(map[string]bool{name: false}); err != nil && ctx.Err() == nil {
					w.broken(freshDiscovery, fmt.Errorf("%v after a single fault: %w", removalTime+w.leeway(), err))
				}
				w.tally.add(checked+"removals of a dead instance", 1)
			}
		}
	})
	return cancel
}
