// Package heartbeat has the state that all activities of one client share, so that an idle client sends one request however
// many it has: the holdings that its heartbeat renews, and the budget of its repetitions. Package view sends the heartbeat.
// docs/decisions/0032-heartbeat.md explains the design.
//
//	HB1: a holding is confirmed only by a heartbeat that was sent after it was added.
//	HB2: a holding may never get a result, so its owner must be able to renew it by itself.
package heartbeat

import (
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// ErrUnconfirmed reports an outage while the call that replaces a missed heartbeat is still pending.
var ErrUnconfirmed = status.Error(codes.Unavailable, "no member has confirmed a request in time")

// A Holding is leases and keys that a client has written, and wants to keep as they are.
type Holding struct {
	Parts   []*heartbeatpb.Holding // it is intact if all parts are
	Period  time.Duration          // the longest time between two renewals
	TTL     time.Duration          // the shortest of its leases; by default, and at least, three periods
	Renewed time.Time              // when the last renewal was sent
}

// Leases returns the leases of all parts.
func (h Holding) Leases() (all []int64) {
	for _, part := range h.Parts {
		all = append(all, part.Leases...)
	}
	return all
}

// A Result is what a heartbeat has shown about a holding.
type Result struct {
	Intact         bool      // its leases were renewed, and its keys are unchanged
	Sent           time.Time // the TTLs of its leases began no earlier
	Authentication bool      // it is enabled
}

// Holdings is the set of one client's holdings. The zero value is ready for use, and a nil set confirms nothing. It is safe
// for concurrent use.
type Holdings struct {
	mu       sync.Mutex
	entries  map[*entry]struct{}
	added    wake.Notifier
	carriers int // see Carry
}

type entry struct {
	Holding // Renewed is protected by Holdings.mu
	joined  *heartbeatpb.Holding
	bytes   int
	report  func(Result)
}

// Add includes a holding in the heartbeats until remove is called. report receives their results, and must not block.
func (hs *Holdings) Add(h Holding, report func(Result)) (remove func()) {
	if hs == nil {
		return func() {}
	}
	e := &entry{Holding: h, joined: &heartbeatpb.Holding{Leases: h.Leases()}, report: report}
	for _, part := range h.Parts {
		e.joined.Keys = append(e.joined.Keys, part.Keys...)
	}
	e.bytes = e.joined.Bytes()

	hs.mu.Lock()
	defer hs.mu.Unlock()
	if hs.entries == nil {
		hs.entries = map[*entry]struct{}{}
	}
	hs.entries[e] = struct{}{}
	hs.added.Broadcast()
	return func() {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		delete(hs.entries, e)
	}
}

// Carry records that a stream sends heartbeats, until end is called.
func (hs *Holdings) Carry() (end func()) {
	count := func(n int) {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		hs.carriers += n
	}
	count(1)
	return func() { count(-1) }
}

// AreCarried reports whether a stream sends heartbeats, so that a result is worth waiting for.
func (hs *Holdings) AreCarried() bool {
	if hs == nil {
		return false
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	return hs.carriers > 0
}

// Shortest returns the shortest period and TTL of the holdings, and a channel that is closed when another one is added.
func (hs *Holdings) Shortest() (period, ttl time.Duration, added <-chan struct{}) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	period, ttl = pace.NoLease, pace.NoLease
	for e := range hs.entries {
		period, ttl = min(period, e.Period), min(ttl, max(e.TTL, 3*e.Period))
	}
	return period, ttl, hs.added.Next()
}

// Begin returns a heartbeat with the holdings that cannot wait for the next one, which follows after interval. The caller
// passes a response that confirms it to finish.
func (hs *Holdings) Begin(interval time.Duration) (_ *heartbeatpb.Request, finish func(*heartbeatpb.Response)) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	request, sent := new(heartbeatpb.Request), time.Now()
	var due []*entry
	room := heartbeatpb.RequestBytesMax
	for e := range hs.entries {
		if sent.Sub(e.Renewed)+interval >= e.Period && e.bytes <= room {
			due = append(due, e)
			request.Holdings = append(request.Holdings, e.joined)
			room -= e.bytes
		}
	}
	return request, func(r *heartbeatpb.Response) {
		hs.mu.Lock()
		defer hs.mu.Unlock()
		for i, e := range due {
			if _, present := hs.entries[e]; present {
				e.Renewed = sent
				e.report(Result{Intact: i < len(r.Intact) && r.Intact[i], Sent: sent, Authentication: r.Authentication})
			}
		}
	}
}
