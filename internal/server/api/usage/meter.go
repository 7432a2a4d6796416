// Package usage counts the traffic of a member by client and by key prefix, and keeps the last minute of it.
//
//	meter.go  the counters that requests update
//	leases.go the leases of clients without a user
//	rows.go   sums by client or prefix
//	ledger.go the last minute
//
// A request updates one Meter, that of its client and prefix. Once a second, the Ledger drains all meters into a row
// for each client and a row for each prefix.
//
// US1: memory is bounded. Traffic beyond a bound is added to the row Others, so totals stay correct.
package usage

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	metersMax        = 10_000 // limit on prefix meters over all clients
	accountMetersMax = 1000   // limit per client, so that random keys cannot displace other clients

	// idleDrains is the number of drains without traffic after which a meter is dropped. It exceeds the request
	// timeout, because a call holds its meter while it waits.
	idleDrains = 15
)

// A Meter counts the traffic of one client below one prefix. Its methods may be called concurrently.
type Meter struct {
	prefix string // immutable

	calls, received, sent, written, active atomic.Int64

	// Watchers is the number of open watchers. The meter is not dropped while it has any.
	Watchers atomic.Int64

	idle atomic.Int64 // drains since the last use
}

// Call is the cost of a unary call. Sizes are in bytes.
type Call struct {
	Meter          *Meter
	Received, Sent int
	Writes         bool // the request, if it succeeds, is added to the history
}

// End counts a call that has ended.
func (c Call) End(took time.Duration, succeeded bool) {
	m := c.Meter
	m.Receive(1, c.Received)
	m.Send(c.Sent)
	m.active.Add(int64(took))
	if c.Writes && succeeded {
		m.written.Add(int64(c.Received))
	}
}

// Receive counts requests and their size.
func (m *Meter) Receive(requests, bytes int) {
	m.calls.Add(int64(requests))
	m.received.Add(int64(bytes))
}

// Send counts the size of responses.
func (m *Meter) Send(bytes int) { m.sent.Add(int64(bytes)) }

// drain returns the traffic since the last call.
func (m *Meter) drain() (v Values) {
	if m.calls.Load() == 0 && m.sent.Load() == 0 && m.Watchers.Load() == 0 {
		m.idle.Add(1)
		return v
	}
	m.idle.Store(0)
	v[Calls], v[Active] = float64(m.calls.Swap(0)), time.Duration(m.active.Swap(0)).Seconds()
	v[Received], v[Sent], v[Written] = float64(m.received.Swap(0)), float64(m.sent.Swap(0)), float64(m.written.Swap(0))
	return v
}

// An Account holds the meters of one client. The zero value is ready to use.
type Account struct {
	// Keyless counts the traffic that has no key, such as keep-alives, and that of watch streams.
	Keyless Meter

	others Meter // keys without a prefix, and prefixes beyond the limits
	waited atomic.Int64
	grants grants
	inUse  atomic.Bool // as of the last drain

	last atomic.Pointer[Meter] // most clients use one prefix; stored only while mu is held

	mu struct {
		sync.RWMutex
		byPrefix map[string]*Meter
	}
}

// Wait counts the time that a request has waited for its client's window since began.
func (a *Account) Wait(began time.Time) { a.waited.Add(int64(time.Since(began))) }

// Idle reports whether the account has no recent traffic and no leases. Only then may its client be forgotten.
func (a *Account) Idle() bool { return !a.inUse.Load() }

// Meter returns the meter of an account for a prefix, which it does not retain. It does not block.
func (l *Ledger) Meter(a *Account, prefix []byte) *Meter {
	if len(prefix) == 0 {
		return &a.others
	}
	if m := a.last.Load(); m != nil && m.prefix == string(prefix) && m.idle.Load() < idleDrains/2 {
		return m
	}
	a.mu.RLock()
	m := a.use(prefix)
	full := len(a.mu.byPrefix) >= accountMetersMax || l.meters.Load() >= metersMax
	a.mu.RUnlock()
	switch {
	case m != nil:
		return m
	case full:
		return &a.others
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.byPrefix == nil {
		a.mu.byPrefix = map[string]*Meter{}
	}
	if a.mu.byPrefix[string(prefix)] == nil {
		m := &Meter{prefix: string(prefix)}
		a.mu.byPrefix[m.prefix] = m
		l.meters.Add(1)
	}
	return a.use(prefix)
}

// use returns the meter of a prefix, or nil, and keeps it from being dropped soon. The caller holds a.mu.
func (a *Account) use(prefix []byte) *Meter {
	m := a.mu.byPrefix[string(prefix)]
	if m != nil {
		m.idle.Store(0)
		a.last.Store(m)
	}
	return m
}

// visit calls f for each meter of keys.
func (a *Account) visit(f func(*Meter)) {
	f(&a.others)
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, m := range a.mu.byPrefix {
		f(m)
	}
}

// dropIdle removes the meters that are no longer used, and returns their number and that of the others.
func (a *Account) dropIdle() (n, left int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for prefix, m := range a.mu.byPrefix {
		if m.idle.Load() >= idleDrains {
			delete(a.mu.byPrefix, prefix)
			a.last.CompareAndSwap(m, nil)
			n++
		}
	}
	if len(a.mu.byPrefix) == 0 {
		a.mu.byPrefix = nil // a map never shrinks
	}
	return n, len(a.mu.byPrefix)
}
