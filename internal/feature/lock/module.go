package lock

import (
	"context"
	"maps"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// metricLocksMax limits the locks that have metrics, because each name is a label.
const metricLocksMax = 100

// Each waiting request has a watch. A host admits one for each memoryPerWaiter of its memory, within these bounds.
const (
	memoryPerWaiter                  = 512 << 10
	waitingLimitMin, waitingLimitMax = 512, 16_384
)

// Module serves the routes and metrics of locks.
type Module struct {
	host    route.Host
	locks   atomic.Pointer[[]Lock]
	waiting *route.WaitKind
	life    *route.Lifetime // has the waiters without a ticket
}

// NewModule registers the metrics with the host.
func NewModule(host route.Host) *Module {
	limit := min(max(host.MemoryBytes/memoryPerWaiter, waitingLimitMin), waitingLimitMax)
	m := &Module{host: host, waiting: newWaitKind(host, int(limit)), life: route.NewLifetime()}
	m.locks.Store(new([]Lock))
	host.Metrics.GaugesFunc("kvorum_lock_waiters", "Clients that wait for a lock.",
		func(yield func(float64, ...string)) {
			for _, l := range *m.locks.Load() {
				yield(float64(l.Waiting), l.Name)
			}
		}, "lock")
	host.Metrics.GaugesFunc("kvorum_lock_holders", "Clients that hold a lock, by host and command.",
		func(yield func(float64, ...string)) {
			holders := map[[3]string]float64{}
			for _, l := range *m.locks.Load() {
				for _, h := range l.Holders {
					holders[[3]string{l.Name, h.Host, h.Command}]++
				}
			}
			for labels, n := range holders {
				yield(n, labels[:]...)
			}
		}, "lock", "host", "command")
	return m
}

func newWaitKind(host route.Host, limit int) *route.WaitKind {
	return host.WaitKind(limit, kvstore.Exceeded("lock-waiters",
		"%d requests are waiting for locks; retry, use another server, or give this one more memory", limit))
}

// admitWait admits a request that may wait for some time. The caller calls done when the request has ended.
func (m *Module) admitWait(s kvstore.Store, wait time.Duration) (done func(), err error) {
	if wait == 0 {
		return func() {}, nil
	}
	return m.waiting.Admit(s)
}

// acquire is Acquire for a request. A waiter without a ticket leaves when the host stops, while it can still revoke its lease.
// No repetition could continue its entry, which would block the lock for its TTL.
func (m *Module) acquire(ctx context.Context, s kvstore.Store, r Request) (Grant, error) {
	if r.Wait == 0 || r.Ticket != "" {
		return Acquire(ctx, s, r)
	}
	if !m.life.Admit() {
		return Grant{}, route.ErrStopping
	}
	defer m.life.Done()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.life.Context(), cancel)()
	g, err := Acquire(ctx, s, r)
	if err != nil && m.life.Context().Err() != nil {
		err = route.ErrStopping
	}
	return g, err
}

// Run implements route.Module.
func (m *Module) Run(ctx context.Context) {
	txn.Poll(ctx, m.host, ClientPrefix, func(ctx context.Context) ([]Lock, error) {
		names, _, err := describedNames(ctx, m.host.Store, metricLocksMax)
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(names, func(name string, _ bool) bool { return !utf8.ValidString(name) }) // not a valid label
		return getAll(ctx, m.host.Store, names)
	}, func(locks []Lock) { m.locks.Store(&locks) })
	<-ctx.Done()
	m.life.End()
}
