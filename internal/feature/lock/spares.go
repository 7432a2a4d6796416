package lock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
)

// frequentGap is the longest time from a release to the next request for which a client keeps leases. A lease that no request takes
// costs an additional call, so a client that locks less often revokes each lease at once.
const frequentGap = 50 * time.Millisecond

// Spares passes the leases of a client's released locks on to its next locks, of any name. That saves the grant and the revocation
// of a lease for each lock; see docs/decisions/0034-spare-leases.md. It is safe for concurrent use.
//
//	LK4: a spare lease has no keys, and no request in flight can attach one to it or revoke it.
type Spares struct {
	store    kvstore.Store
	revoking sync.WaitGroup // counts the spares whose timers have not been stopped

	mu struct {
		sync.Mutex
		spares   []*spare // in the order of their release
		released time.Time
		closed   bool
	}
}

type spare struct {
	lease     int64
	requested time.Duration // the TTL of the request, which may be less than ttl
	ttl       time.Duration
	renewed   time.Time
	stale     *time.Timer // revokes the lease
}

// NewSpares returns an empty set of leases. The caller must call Close.
func NewSpares(s kvstore.Store) *Spares { return &Spares{store: s} }

// take returns a lease for a TTL, or nil. frequent reports whether the request should leave its lease to the next one.
func (s *Spares) take(requested time.Duration) (_ *spare, frequent bool) {
	if s == nil {
		return nil, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	frequent = time.Since(s.mu.released) < frequentGap
	for i, p := range slices.Backward(s.mu.spares) {
		if p.requested == requested && p.stale.Stop() {
			s.revoking.Done()
			s.mu.spares = slices.Delete(s.mu.spares, i, i+1)
			return p, frequent
		}
	}
	return nil, frequent
}

// noteRelease records that the client has released a lock.
func (s *Spares) noteRelease() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.released = time.Now()
}

// keep adds the lease of a grant that satisfies LK4. It returns false after Close.
func (s *Spares) keep(g Grant, requested time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return false
	}
	p := &spare{lease: g.Lease, requested: requested, ttl: g.TTL, renewed: g.Renewed}
	s.mu.spares = append(s.mu.spares, p)
	s.revoking.Add(1)
	p.stale = time.AfterFunc(g.fresh()-time.Since(g.Renewed), func() {
		defer s.revoking.Done()
		s.mu.Lock()
		s.mu.spares = slices.DeleteFunc(s.mu.spares, func(other *spare) bool { return other == p })
		s.mu.Unlock()
		_ = revoke(context.Background(), s.store, p.lease, settleTime) // otherwise the lease expires
	})
	return true
}

// Close revokes the spare leases. It waits at most settleTime for the store.
func (s *Spares) Close() {
	s.mu.Lock()
	s.mu.closed = true
	for _, p := range s.mu.spares {
		if p.stale.Stop() {
			p.stale.Reset(0)
		}
	}
	s.mu.Unlock()
	s.revoking.Wait()
}
