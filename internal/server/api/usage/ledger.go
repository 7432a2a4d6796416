package usage

import (
	"iter"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// SecondsMax is the longest interval of a report.
	SecondsMax = 60

	// RowsMax is how many clients, and how many prefixes, a second or a member's report distinguishes.
	RowsMax = 250
)

// Source is what a ledger reads.
type Source struct {
	Accounts    iter.Seq2[string, *Account] // by the names of their clients
	LeaseExists func(id int64) bool
}

// A Ledger keeps the traffic of the last minute. The zero value is ready to use, also concurrently.
type Ledger struct {
	meters atomic.Int64 // number of prefix meters in all accounts
	grants atomic.Int64 // number of lease IDs in all accounts

	mu struct {
		sync.Mutex
		ring    [SecondsMax]second
		drains  int
		drained time.Time
	}
}

// second is the traffic between two drains. It never changes.
type second struct {
	Report
	length time.Duration
}

// Drain moves the traffic of all accounts into the ledger. The caller calls it once a second.
func (l *Ledger) Drain(from Source, now time.Time) {
	l.mu.Lock()
	newMinute := l.mu.drains%SecondsMax == 0
	l.mu.Unlock()

	r := NewReport()
	for name, a := range from.Accounts {
		sum := Row{Values: a.Keyless.drain()}
		sum.Values[Waited] = time.Duration(a.waited.Swap(0)).Seconds()
		a.visit(func(m *Meter) {
			v := m.drain()
			sum.Values.add(v)
			r.AddToPrefix(m.prefix, Row{Values: v, Sender: name, SenderBytes: v[Received]})
		})
		r.Clients.Add(name, sum)
		dropped, left := a.dropIdle()
		l.meters.Add(-int64(dropped))
		leases := l.leases(a, from.LeaseExists, newMinute)
		a.inUse.Store(left > 0 || leases > 0 || a.Keyless.idle.Load() < idleDrains)
	}
	s := second{r.Trim(RowsMax), time.Second}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.drains > 0 {
		s.length = now.Sub(l.mu.drained)
	}
	l.mu.ring[l.mu.drains%SecondsMax] = s
	l.mu.drains, l.mu.drained = l.mu.drains+1, now
}

// Report returns the traffic per second, averaged over the last seconds, and the current watchers and leases.
func (l *Ledger) Report(from Source, seconds int) Report {
	l.mu.Lock()
	ring, drains := l.mu.ring, l.mu.drains
	l.mu.Unlock()

	r := NewReport()
	var length time.Duration
	for i := range min(seconds, drains, SecondsMax) {
		s := ring[(drains-1-i)%SecondsMax]
		r.Add(s.Report)
		length += s.length
	}
	divisor := max(length.Seconds(), float64(seconds)) // a member that has just started had no traffic before
	for _, rows := range []Rows{r.Clients, r.Prefixes} {
		for _, row := range rows {
			for i := range row.Values {
				row.Values[i] /= divisor
			}
		}
	}
	for name, a := range from.Accounts {
		r.Clients.Add(name, Set(Leases, float64(l.leases(a, from.LeaseExists, true))))
		a.visit(func(m *Meter) {
			watchers := Set(Watchers, float64(m.Watchers.Load()))
			r.Clients.Add(name, watchers)
			r.AddToPrefix(m.prefix, watchers)
		})
	}
	return r.Trim(RowsMax)
}
