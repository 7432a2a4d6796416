package world

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

// carelessKeysMax is the careless team's quota of keys, of leases and of watchers.
const carelessKeysMax = 20

// carelessTimeout limits each round of its requests.
const carelessTimeout = time.Second

// runCareless runs a program of the other team, which leaks what it creates and mistakes the shop's names for its own.
// The action is harmless, so the shop must keep working meanwhile.
func (w *world) runCareless(_ string, length time.Duration) {
	_ = w.machines[carelessName].start().run(func(p *process) error {
		c := p.connect(carelessName)
		defer c.Close()
		running, stop := context.WithTimeout(p.ctx, min(length, 3*recoveryTime))
		defer stop()
		own, s := "/"+carelessName+"/", p.newSession(carelessName, newClientProtocol(c))
		w.repeat(running, 100*time.Millisecond, func(random *rand.Rand) {
			if w.unprotected.Load() {
				return
			}
			ctx, cancel := context.WithTimeout(running, carelessTimeout)
			defer cancel()
			if lease, err := c.Grant(ctx, 60); err == nil {
				_, _ = c.Put(ctx, w.newName(own), "leaked", clientv3.WithLease(lease.ID))
			}
			_, _ = c.Put(ctx, w.newName(own), "leaked")
			if random.IntN(3) == 0 {
				c.Watch(running, own, clientv3.WithPrefix())
			}
			w.broken(separateTeams, trespass(ctx, c, random))
			s.visit(ctx, 1, func() { s.send(ctx, 2, 2) })
		})
		return nil
	})
}

// trespass makes one request for something that the shop owns, and returns an error if it succeeds. The model covers only
// the generated keys, so these are the requests for the rest.
func trespass(ctx context.Context, c *client.Client, random *rand.Rand) error {
	type attempt struct {
		what string
		try  func() (any, error)
	}
	a := pick(random, []attempt{
		{"read the folder", func() (any, error) { return c.Get(ctx, folderPrefix, clientv3.WithPrefix()) }},
		{"delete all keys", func() (any, error) { return c.Delete(ctx, "/", clientv3.WithPrefix()) }},
		{"edit the folder", func() (any, error) { return c.Put(ctx, folderPrefix+"version", "") }},
		{"add a job", func() (any, error) { return c.Enqueue(ctx, queueName, nil, nil) }},
		{"take the lock", func() (any, error) { return c.Lock(ctx, lockName, nil) }},
		{"list the instances", func() (any, error) { return c.Resolve(ctx, serviceName) }},
	})
	if _, err := a.try(); err == nil {
		return fmt.Errorf("the careless team could %s of the shop", a.what)
	}
	return nil
}

// checkQuota returns an error if the careless team has more keys than its quota and its concurrent writes allow.
func (w *world) checkQuota() error {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	list, err := w.observer.Get(ctx, "/"+carelessName+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && list.Count > 2*carelessKeysMax {
		return fmt.Errorf("the careless team has %d keys, with a quota of %d", list.Count, carelessKeysMax)
	}
	return err
}
