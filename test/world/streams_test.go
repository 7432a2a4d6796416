//go:build process

package world

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// startStreams opens watches and renewals that require a leader with etcd's client, at the members and at the proxy, for a single
// fault or planned step. That client does not open such a stream again once a member has reported that it has no leader, so a short
// election must end none of them. They continue for a moment after stop is called.
func (w *world) startStreams(s step) (stop func()) {
	if w.exempts("the streams during a fault that may follow another", w.hasLostMember() || w.isDisturbed() || s.Target == previousRole) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(w.ctx)
	var clients sync.WaitGroup
	start := func(name string, endpoints []string, mayEnd bool) {
		clients.Go(func() {
			_ = w.machines[name].start().run(func(p *process) error { return p.keepStreams(ctx, endpoints, mayEnd) })
		})
	}
	// A member that has lost the others, but not its clients, ends their streams by design.
	isAbandoned := namesMember(s.Target) && !isPlanned(w.schedule) && s.Action != "kill" && s.Action != "stop"
	start(directProbeName, w.memberURLs(clientPort), isAbandoned)
	if proxy := w.machines[proxyName]; !proxy.isExcused() && s.Target != proxyName {
		start(proxyProbeName, []string{proxy.url(clientPort)}, false)
	}
	time.Sleep(time.Second)
	return func() {
		time.Sleep(time.Second)
		cancel()
		clients.Wait()
	}
}

// keepStreams counts the streams that end before ctx does. It has a watch and a lease for each endpoint.
func (p *process) keepStreams(running context.Context, endpoints []string, mayEnd bool) error {
	w := p.w
	c, err := p.connectPlain(running, rootUser, endpoints)
	if err != nil {
		return err
	}
	defer c.Close()
	var streams sync.WaitGroup
	defer streams.Wait()
	ended := func(kind string, cause error) {
		w.tally.add(checked+"streams that require a leader", 1)
		if running.Err() != nil {
			return
		}
		w.tally.add("ended streams that require a leader", 1)
		if !w.excuses("a stream at a member that has lost the others", mayEnd) {
			w.broken(progress, fmt.Errorf("a %s of %s has ended in a short election (error: %v)", kind, p.name, cause))
		}
	}
	ctx := clientv3.WithRequireLeader(running)
	for range endpoints {
		streams.Go(func() {
			watcher := clientv3.NewWatcher(c)
			defer watcher.Close()
			var cause error
			for r := range watcher.Watch(ctx, "/probes/stream") {
				cause = r.Err()
			}
			ended("watch", cause)
		})
		streams.Go(func() {
			leases := clientv3.NewLease(c)
			defer leases.Close()
			lease, err := leases.Grant(running, int64(ttl/time.Second))
			if err != nil {
				return
			}
			renewals, err := leases.KeepAlive(ctx, lease.ID)
			if err == nil {
				for range renewals {
				}
			}
			ended("renewal", err)
		})
	}
	return nil
}
