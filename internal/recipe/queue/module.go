package queue

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/quotaclass"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

const (
	cachedQueuesMax = 10_000
	metricQueuesMax = 100 // each name is a label
	warningInterval = time.Hour
)

var errStopping = coord.Errorf(http.StatusServiceUnavailable, "the server is shutting down")

// Module serves the queues at one member or proxy.
type Module struct {
	// Immutable after NewModule.
	host   coord.Host
	ctx    context.Context // ends with Run
	cancel context.CancelFunc

	member Member // nil at a proxy; immutable after RunAt
	uplink uplink

	lines   sync.WaitGroup
	space   space
	listing atomic.Pointer[Listing] // for metrics

	mu struct {
		sync.Mutex
		queues map[keys]*queue
	}
}

// queue is what a host remembers of a queue. Dropping it is harmless, even while it is in use.
type queue struct {
	keys
	name      string
	namespace string // that of the proxy through which a member is asked; it precedes keys
	module    *Module
	reader    atomic.Pointer[string] // the last caller whose permission was checked
	keysHarm  atomic.Bool            // according to the last response of a member; see avoidsKeys

	producerLeases, workerLeases *leases

	puts        line[*putCall]
	takes       line[*takeCall]
	assignments line[*assignCall]
	acks        line[*ackCall]

	// Owned by the goroutine of takes.
	changes *changes // nil unless workers have waited

	// Owned by the goroutine of assignments.
	cursor int64
	misses int
}

// NewModule registers the metrics with the host. The caller must call Run.
func NewModule(host coord.Host) *Module {
	m := &Module{host: host}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.mu.queues = map[keys]*queue{}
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

// Run implements coord.Module.
func (m *Module) Run(ctx context.Context) {
	var ending sync.WaitGroup
	defer ending.Wait()
	ending.Go(func() { m.endInterruptedDelays(ctx) })
	var warned time.Time
	list := func(ctx context.Context) (Listing, error) { return List(ctx, m.host.Store, metricQueuesMax) }
	kv.Poll(ctx, m.host, Prefix, list, func(l Listing) {
		m.listing.Store(&l)
		if l.Warning != "" && time.Since(warned) > warningInterval {
			warned = time.Now()
			m.host.Logger.Warn("queues are filling the store", "reason", l.Warning)
		}
	})
	<-ctx.Done()
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	m.lines.Wait()
}

// start runs the goroutine of a line, unless Run has ended.
func (m *Module) start(serve func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return false
	}
	m.lines.Go(serve)
	return true
}

func (m *Module) queue(name string) *queue { return m.queueIn("", name) }

func (m *Module) queueIn(namespace, name string) *queue {
	prefix := keys(namespace) + keysOf(name)
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.mu.queues[prefix]
	if q == nil {
		if len(m.mu.queues) >= cachedQueuesMax {
			clear(m.mu.queues)
		}
		q = &queue{keys: prefix, name: name, namespace: namespace, module: m}
		q.producerLeases, q.workerLeases = newLeases(quotaclass.ProducerLease), newLeases(quotaclass.WorkerLease)
		q.puts.round, q.takes.round, q.acks.round = q.putRound, q.takeRound, q.ackRound
		q.assignments.round, q.takes.idle = q.assignRound, q.stopWatching
		m.mu.queues[prefix] = q
	}
	return q
}
