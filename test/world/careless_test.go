//go:build process

package world

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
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
			if w.excuses("the other team at a store without users", w.unprotected.Load()) {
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
func (w *world) checkQuota(ctx context.Context) error {
	list, err := w.observer.Get(ctx, "/"+carelessName+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && list.Count > 2*carelessKeysMax {
		return fmt.Errorf("the careless team has %d keys, with a quota of %d", list.Count, carelessKeysMax)
	}
	return err
}

// checkTeams checks that a random server still enforces the grants and quotas after the faults.
func (w *world) checkTeams() {
	if !w.has(withPasswords) {
		return
	}
	server := pick(w.newRandom(), w.surviving(append([]string{proxyName, proxyName}, memberNames...)))
	_ = w.machines[carelessName].start().run(func(p *process) error {
		ctx, cancel := context.WithTimeout(p.ctx, recoveryTime)
		defer cancel()
		c, err := p.connectPlain(ctx, carelessName, []string{server.url(clientPort)})
		if w.exempts("the grants at a server that is unavailable", err != nil) {
			return err // other checks judge the server's availability
		}
		defer c.Close()
		checks := []func(){func() {
			w.broken(separateTeams, w.trespassOnRunning(ctx, c))
			w.exceedQuotas(ctx, c, server)
		}}
		for _, request := range shopRequests {
			checks = append(checks, func() { w.broken(separateTeams, p.trespassAt(ctx, server, request)) })
		}
		together(checks...)
		return nil
	})
	w.eventually(separateTeams, w.checkQuota)
}

// shopRequests are HTTP requests for what the shop owns.
var shopRequests = []string{
	"GET /api/v1/folder?prefix=" + folderPrefix, "GET /api/v1/history?key=" + folderPrefix + "version",
	"GET /api/v1/keys?prefix=" + folderPrefix, "GET /api/v1/releases?prefix=" + folderPrefix, "GET /api/v1/machines?prefix=" + folderPrefix,
	"GET /v2/keys/?recursive=true", "DELETE /v2/keys/shop?recursive=true",
	"GET /api/v1/services/" + serviceName, "GET /v1/health/service/" + serviceName, "DELETE /api/v1/services/" + serviceName + "/" + programNames[0],
	"GET " + queuePath, "POST " + queuePath + "/take", "DELETE " + queuePath,
	"GET /api/v1/locks/" + lockName, "POST /api/v1/locks/" + lockName,
}

// trespassAt returns an error if a request of the careless team succeeds. Both teams first read what they own, which
// fills the server's caches.
func (p *process) trespassAt(ctx context.Context, server *machine, request string) error {
	if strings.HasPrefix(request, "GET ") {
		_, _ = p.newHTTPClient(server, shopUser).call(ctx, request, "")
		_, _ = p.newHTTPClient(server, carelessName).call(ctx, strings.ReplaceAll(request, shopUser, carelessName), "")
	}
	r, err := p.newHTTPClient(server, carelessName).call(ctx, request, "")
	if err == nil && !strings.Contains(r.body, `"entries":[]`) { // a list omits what the user may not read
		return fmt.Errorf("%s of the careless team succeeds at %s: %.500s", request, server.name, r.body)
	}
	if r.status == http.StatusForbidden || r.status == http.StatusUnauthorized {
		p.w.tally.add(checked+"refusals of HTTP routes", 1)
	}
	return nil
}

// trespassOnRunning returns an error if the careless team can join a watch of the shop, or revoke one of its leases.
func (w *world) trespassOnRunning(ctx context.Context, c *clientv3.Client) error {
	for _, prefix := range []string{keysPrefix, folderPrefix} {
		if r := <-c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify()); r.Created && !r.Canceled {
			return fmt.Errorf("the careless team watches %s", prefix)
		}
	}
	for _, prefix := range []string{lockName, "/kvorum/services/" + serviceName, "/kvorum/reports/" + folderPrefix} {
		list, err := w.observer.Get(ctx, prefix, clientv3.WithFirstCreate()...)
		if err != nil || len(list.Kvs) == 0 || list.Kvs[0].Lease == 0 {
			continue
		}
		if _, err := c.Revoke(ctx, clientv3.LeaseID(list.Kvs[0].Lease)); err == nil {
			return fmt.Errorf("the careless team has revoked the lease of %s", list.Kvs[0].Key)
		}
	}
	return nil
}

// exceedQuotas leaks keys, leases and watchers until the server refuses them.
func (w *world) exceedQuotas(ctx context.Context, c *clientv3.Client, server *machine) {
	own := "/" + carelessName + "/"
	leak := func(what string, create func() (any, error)) func() {
		return func() {
			for range carelessKeysMax + 5 { // a member may lag behind the one that has responded last
				if _, err := create(); err != nil {
					return
				}
			}
			w.broken(separateTeams, fmt.Errorf("the careless team has exceeded its quota of %s at %s", what, server.name))
		}
	}
	var leases []clientv3.LeaseID
	together(
		leak("keys", func() (any, error) { return c.Txn(ctx).Then(clientv3.OpPut(w.newName(own), "")).Commit() }),
		leak("leases", func() (any, error) {
			lease, err := c.Grant(ctx, 60)
			if err == nil {
				leases = append(leases, lease.ID)
			}
			return lease, err
		}),
		leak("watchers", func() (any, error) {
			if r := <-c.Watch(ctx, w.newName(own), clientv3.WithCreatedNotify()); !r.Created || r.Canceled || !server.isMember() {
				return nil, errors.New("it is refused, or a proxy may spread it over the members")
			}
			return nil, nil
		}),
	)
	for _, id := range leases {
		_, _ = c.Revoke(ctx, id) // otherwise it expires
	}
}
