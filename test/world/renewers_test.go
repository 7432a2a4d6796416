//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	renewerTTL = 5 * time.Second

	// expiryDelayMax is how long a lease may outlast its TTL without a fault, whatever other clients do.
	expiryDelayMax = time.Second
)

// A habit is how some programs with etcd's client renew their leases. Each renews in time.
type habit struct {
	programs, leases int           // a program renews its leases one after the other
	least, most      time.Duration // from one of its rounds to the next
}

var habits = map[string]habit{
	"late":      {50, 1, 4200 * time.Millisecond, 4300 * time.Millisecond},
	"irregular": {50, 1, 3 * time.Second, 4400 * time.Millisecond},
	"serial":    {2, 12, time.Second, 2 * time.Second},
}

// renewers are the programs of one step. They bound each expiry from both sides.
type renewers struct {
	*process
	client     *clientv3.Client
	began      time.Duration
	era        int64
	generation *generation
}

// A renewedLease has the times of its grant, or of its last confirmed renewal.
type renewedLease struct {
	id             clientv3.LeaseID
	sent, returned time.Time
}

// runRenewers starts programs with a habit within three seconds. Each dies after up to two rounds, the first one at once.
func runRenewers(w *world, name string, _ time.Duration) {
	h := habits[name]
	_ = w.machines[scriptName].start().run(func(p *process) (err error) {
		r := renewers{process: p, began: w.now(), era: w.era.Load(), generation: w.history.latest()}
		ctx, cancel := context.WithTimeout(p.ctx, recoveryTime/2)
		defer cancel()
		if r.client, err = p.connectPlain(ctx, rootUser, w.remainingURLs()); err != nil {
			return err
		}
		defer r.client.Close()
		var programs sync.WaitGroup
		defer programs.Wait()
		for i := range h.programs {
			random := w.newRandom()
			programs.Go(func() { r.live(ctx, h, random, min(i, 1+random.IntN(2))) })
			time.Sleep(3 * time.Second / time.Duration(h.programs))
		}
		return nil
	})
}

// remainingURLs returns the client URLs of the members that are not broken for good. etcd's client keeps returning to a member that
// is cut off, which holds each renewal or login for longer than these programs leave of their TTL.
func (w *world) remainingURLs() (urls []string) {
	for _, name := range memberNames {
		if m := w.machines[name]; !m.lost.Load() {
			urls = append(urls, m.url(clientPort))
		}
	}
	return urls
}

// live runs one program. After an error, the time of its last renewal is unknown, so it checks no more.
func (r renewers) live(ctx context.Context, h habit, random *rand.Rand, rounds int) {
	leases := make([]renewedLease, h.leases)
	for i := range leases {
		sent := time.Now()
		granted, err := r.client.Grant(ctx, int64(renewerTTL/time.Second))
		if err != nil {
			return
		}
		leases[i] = renewedLease{granted.ID, sent, time.Now()}
	}
	for range rounds {
		time.Sleep(time.Until(leases[0].sent.Add(between(random, h.least, h.most))))
		for i := range leases {
			if !r.renew(ctx, &leases[i]) {
				return
			}
		}
	}
	r.checkExpiry(ctx, leases[len(leases)-1])
}

func (r renewers) renew(ctx context.Context, l *renewedLease) bool {
	sent := time.Now()
	_, err := r.client.KeepAliveOnce(ctx, l.id)
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		r.checkNotEarly(*l)
		if !r.isDisturbed() {
			r.w.broken(separateTeams, fmt.Errorf("a running program has lost the lease %x, %v after its renewal", l.id, time.Since(l.sent)))
		}
	}
	l.sent, l.returned = sent, time.Now()
	return err == nil
}

// checkExpiry looks at an abandoned lease just before its TTL ends, and again when it must be gone.
func (r renewers) checkExpiry(ctx context.Context, l renewedLease) {
	time.Sleep(time.Until(l.sent.Add(renewerTTL - 20*r.w.latency())))
	if left, err := r.client.TimeToLive(ctx, l.id); err == nil && left.TTL < 0 {
		r.checkNotEarly(l)
	}
	time.Sleep(time.Until(l.returned.Add(renewerTTL + expiryDelayMax)))
	left, err := r.client.TimeToLive(ctx, l.id)
	if err != nil || r.isDisturbed() {
		return
	}
	if left.TTL >= 0 {
		r.w.broken(freshDiscovery, fmt.Errorf("the lease %x of %v still exists after %v", l.id, renewerTTL, time.Since(l.returned)))
	}
	r.w.tally.add(checked+"expiries from both sides", 1)
}

// checkNotEarly is called for a lease that has just been reported as gone.
func (r renewers) checkNotEarly(l renewedLease) {
	if time.Since(l.sent) >= renewerTTL {
		return
	}
	if r.w.excuses("a lease of a store that was replaced", !r.w.outlasts(r.era) || !r.generation.isCurrent()) {
		return
	}
	r.w.broken(oneLockHolder, fmt.Errorf("the lease %x of %v has ended after %v", l.id, renewerTTL, time.Since(l.sent)))
}

func (r renewers) isDisturbed() bool {
	return r.w.excuses("the time of an expiry beside a fault", !r.w.isCalmSince(r.began-settleTime))
}
