package services

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/feature/route/longpoll"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Module serves service discovery at a member or proxy. It keeps a catalog of all services with one watch, under the
// member's or proxy's own identity, and serves it to authorized callers even while the cluster is down. Until the
// catalog is loaded, and at a proxy that may not read all services, each request reads the store itself.
type Module struct {
	// Drains replace Drain.Apply for some services, by name. Set it before serving the routes.
	Drains map[string]DrainFunc

	// Immutable after New.
	host      route.Host
	used      chan struct{} // capacity 1: Run should start
	probe     chan struct{} // capacity 1: a request waits for a confirmation of the catalog
	tried     chan struct{} // closed when the first attempt to load the catalog has ended
	markTried func()

	polls     *longpoll.Polls[*Catalog] // for requests that the catalog cannot serve
	responses *longpoll.Results[encodedListing]

	catalog Catalog
	loaded  atomic.Bool
	stale   atomic.Bool
	current atomic.Int64 // when the catalog was last known to be current, in nanoseconds since 1970

	dnsRole atomic.Pointer[string] // nil: there is no DNS server
	policy  atomic.Pointer[policy] // nil: not known yet
	permits permits
	streams streams
	batches batches

	registrants registrants
}

// A DrainFunc executes a Drain with the identity of a store.
type DrainFunc func(context.Context, kvstore.Store, Drain) (Result, error)

// New returns the module of a host.
func New(host route.Host) *Module {
	host.Store = kvstore.NewStore(kvstore.WithReserve(host.Store.Conn)) // urgent calls: DNS needs the catalog
	m := &Module{host: host, used: make(chan struct{}, 1), probe: make(chan struct{}, 1), tried: make(chan struct{})}
	m.registrants = newRegistrants()
	m.markTried = sync.OnceFunc(func() { close(m.tried) })
	m.polls = longpoll.NewPolls(host, 0, func(_ string, kvs []*mvccpb.KeyValue) *Catalog {
		c := new(Catalog)
		c.Apply(view.ResetTo(kvs, 0)) // revision 0: listFromStore sets the revision for each poll
		return c
	})
	m.responses = longpoll.NewResults[encodedListing]()
	m.registerMetrics()
	return m
}

// use starts the watch. Until then the module makes no requests.
func (m *Module) use() { wake.Up(m.used) }

// awaitLoad starts the watch, and reports whether the catalog is loaded. It waits briefly for the first attempt, so
// that the watchers that reconnect after a restart do not each read the store.
func (m *Module) awaitLoad(ctx context.Context) bool {
	m.use()
	select {
	case <-m.tried:
	case <-ctx.Done():
	case <-time.After(lagMax):
	}
	return m.loaded.Load()
}

// awaitCurrent waits until the catalog contains all changes that were made before the call.
func (m *Module) awaitCurrent(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began := time.Now()
	wake.Up(m.probe)
	if !m.catalog.awaitConfirmation(ctx, began) {
		return kvstore.Errorf(http.StatusServiceUnavailable, "the cluster does not respond to a consistent read")
	}
	return nil
}

// Run follows the services, from their first use until ctx ends.
func (m *Module) Run(ctx context.Context) {
	defer m.streams.close()
	for idle := true; idle; {
		select {
		case <-ctx.Done():
			return
		case <-m.used:
			idle = false
		case <-time.After(time.Second):
			idle = m.host.HasKeys == nil || !m.host.HasKeys(Prefix)
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for ; ctx.Err() == nil; pause.For(ctx, policyInterval) {
			m.updatePolicy(ctx)
			m.streams.closeOld()
		}
	})
	key, end := Range("")
	// The callbacks never return an error.
	_ = view.Follow(ctx, m.host.Store, view.Options{
		Key: key, End: end, Apply: m.apply, Failed: m.failed(ctx), Current: m.catalog.confirm, Probe: m.probe,
	})
}

func (m *Module) apply(u view.Update) error {
	m.catalog.Apply(u)
	m.current.Store(time.Now().UnixNano())
	if m.stale.Swap(false) {
		m.host.Logger.Info("the list of services is current again")
	}
	m.loaded.Store(true)
	m.markTried()
	return nil
}

// deniedInterval is the time between attempts of a host that may not read the services.
const deniedInterval = 10 * time.Second

func (m *Module) failed(ctx context.Context) func(error) error {
	warned := false
	return func(err error) error {
		m.markTried()
		if !kvstore.Denied(err) {
			if m.loaded.Load() && !m.stale.Swap(true) {
				m.host.Logger.Warn("serving the last known list of services until the cluster responds", "error", err)
				m.catalog.interrupt() // so that the clients of long polls can move to another member
			}
			return nil
		}
		if m.loaded.Swap(false) || !warned {
			m.host.Logger.Warn("cannot follow the services, so DNS fails and lists are not cached: "+
				"set --services-user to a user who may read "+Prefix, "error", err)
		}
		warned = true
		m.catalog.Apply(view.ResetTo(nil, 0)) // ends the long polls
		pause.For(ctx, deniedInterval)
		return nil
	}
}

// Freshness says whether a list comes from a catalog that no longer follows the store.
type Freshness struct {
	Stale bool  `json:"stale"`
	Age   int64 `json:"age_seconds,omitempty"` // seconds since a stale list was last known to be current
}

// Freshness reports whether the module's catalog is stale, and for how long.
func (m *Module) Freshness() Freshness {
	if !m.stale.Load() {
		return Freshness{}
	}
	return Freshness{Stale: true, Age: max(0, int64(time.Since(time.Unix(0, m.current.Load())).Seconds()))}
}

// All returns the services in the module's catalog, regardless of permissions. It is empty until the catalog has been
// loaded, which a member does as soon as a service exists.
func (m *Module) All() []*Service {
	all, _ := m.catalog.Services()
	return all
}

// Publish makes Public return the services that a role may read, or all while authentication is disabled.
func (m *Module) Publish(role string) {
	m.dnsRole.Store(&role)
	m.use()
}

// Public returns a service for clients that cannot log in. A service that is not public has no instances. It
// returns nil until the catalog has been loaded.
func (m *Module) Public(name string) (s *Service, stale bool) {
	p := m.policy.Load()
	if p == nil || !m.loaded.Load() {
		return nil, false
	}
	if !p.open {
		if key, end := Range(name); !p.covers(m.host.Namespace+key, m.host.Namespace+end) {
			return &Service{Name: name}, m.stale.Load()
		}
	}
	return m.catalog.Service(name), m.stale.Load()
}

// registerMetrics registers metrics without the names of services, because reading metrics requires no login.
func (m *Module) registerMetrics() {
	r := m.host.Metrics
	r.GaugesFunc("kvorum_service_instances", "Service instances, by status.", func(yield func(float64, ...string)) {
		total := map[Status]int{}
		for _, s := range m.All() {
			for status, n := range s.Count() {
				total[status] += n
			}
		}
		for _, status := range Statuses {
			yield(float64(total[status]), string(status))
		}
	}, "status")
	r.GaugeFunc("kvorum_services_down", "Undrained services without a passing instance.", func() (n float64) {
		for _, s := range m.All() {
			if s.Down() {
				n++
			}
		}
		return n
	})
	r.GaugeFunc("kvorum_services_stale_seconds", "Age of the list of services while it is stale, otherwise 0.",
		func() float64 { return float64(m.Freshness().Age) })
}
