package queue

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

const (
	cachedQueuesMax = 10_000
	metricQueuesMax = 100 // each name is a label
	warningInterval = time.Hour
)

// Module serves the queues at one member or proxy.
type Module struct {
	// Immutable after NewModule.
	host route.Host
	life *route.Lifetime // has the goroutines of lines, and the claims in progress. Its end stops waits, but not writes

	member Member // nil at a proxy; immutable after RunAt

	forwarding atomic.Int64 // the takes of this proxy that wait at a member

	space   space
	listing atomic.Pointer[Listing] // for metrics

	mu struct {
		sync.Mutex
		queues map[queueplan.Keys]*queue
	}
}

// queue is what a host remembers of a queue. Dropping it is harmless, even while it is in use.
type queue struct {
	queueplan.Keys
	namespace, name string
	module          *Module

	producerLeases, workerLeases *leases

	waiting waitingRoom
	race    race

	forwarded chan struct{} // has an element for each take of this proxy that waits at a member
}

// Caller is the identity with which a request uses the store.
type Caller struct {
	Store kvstore.Store
	Key   string // equal for equal credentials
}

// NewModule registers the metrics with the host. The caller must call Run.
func NewModule(host route.Host) *Module {
	m := &Module{host: host, life: route.NewLifetime()}
	m.mu.queues = map[queueplan.Keys]*queue{}
	m.listing.Store(&Listing{})
	host.Metrics.GaugesFunc("kvorum_queue_jobs", "Jobs in a queue, by state.", func(yield func(float64, ...string)) {
		for _, q := range m.listing.Load().Queues {
			yield(float64(q.Waiting), q.Name, "waiting")
			yield(float64(q.Claimed), q.Name, "claimed")
			yield(float64(q.Delayed), q.Name, "delayed")
			yield(float64(q.Dead), q.Name, "dead")
		}
	}, "queue", "state")
	host.Metrics.GaugesFunc("kvorum_queue_oldest_job_seconds", "Age of the oldest waiting job of a queue, or 0.",
		func(yield func(float64, ...string)) {
			for _, q := range m.listing.Load().Queues {
				var age time.Duration
				if q.Oldest != nil {
					age = max(0, time.Since(*q.Oldest))
				}
				yield(age.Seconds(), q.Name)
			}
		}, "queue")
	return m
}

// Run implements route.Module.
func (m *Module) Run(ctx context.Context) {
	var ending sync.WaitGroup
	defer ending.Wait()
	ending.Go(func() { m.superviseDelays(ctx) })
	var warned time.Time
	list := func(ctx context.Context) (Listing, error) { return List(ctx, m.host.Store, metricQueuesMax) }
	txn.Poll(ctx, m.host, Prefix, list, func(l Listing) {
		m.listing.Store(&l)
		if l.Warning != "" && time.Since(warned) > warningInterval {
			warned = time.Now()
			m.host.Logger.Warn("queues are filling the store", "reason", l.Warning)
		}
	})
	<-ctx.Done()
	m.life.End()
}

func (m *Module) queue(name string) *queue { return m.queueIn("", name) }

// queueIn returns a queue in the namespace of the proxy that has sent a request.
func (m *Module) queueIn(namespace, name string) *queue {
	prefix := queueplan.Keys(namespace) + keysOf(name)
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.mu.queues[prefix]
	if q == nil {
		if len(m.mu.queues) >= cachedQueuesMax {
			clear(m.mu.queues)
		}
		q = &queue{Keys: prefix, namespace: namespace, name: name, module: m, forwarded: make(chan struct{}, forwardedTakesMax)}
		q.producerLeases, q.workerLeases = newLeases(q, keyspace.ProducerLease), newLeases(q, keyspace.WorkerLease)
		q.waiting.line.life, q.race.enqueues.life, q.race.claims.life = m.life, m.life, m.life
		q.waiting.line.round, q.waiting.line.idle = q.reserveRound, q.waiting.stopWatching
		q.race.enqueues.round, q.race.claims.round = q.enqueueRound, q.claimRound
		m.mu.queues[prefix] = q
	}
	return q
}
