package v3

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/pace"
)

// fleet paces the idle clients of a member, and combines their heartbeats.
type fleet struct {
	pace.Pacer
	streams atomic.Int64 // watch streams with heartbeats; behind an HTTP/2 balancer, many share a connection

	mu    sync.Mutex
	round chan struct{} // closed when the gathered requests may continue; nil if there are none
}

func newFleet(connections func() int64) *fleet {
	f := new(fleet)
	f.Clients = func() int64 { return max(connections(), f.streams.Load()) }
	return f
}

// offer returns the current pace.
func (f *fleet) offer() *heartbeatpb.Offer {
	return &heartbeatpb.Offer{IntervalMs: f.Interval().Milliseconds()}
}

// gather delays a periodic heartbeat, so that it continues together with others.
//
// Renewals and barriers share a round of messages between the members only if they are pending at the same time. A round
// takes less than a millisecond, so nearly every renewal of a thousand idle clients would have its own, which costs several
// times as much as the request itself.
func (f *fleet) gather(ctx context.Context) {
	select {
	case <-f.join(f.Interval().Gather()):
	case <-ctx.Done():
	}
}

func (f *fleet) join(delay time.Duration) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.round == nil {
		f.round = make(chan struct{})
		time.AfterFunc(delay, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			close(f.round)
			f.round = nil
		})
	}
	return f.round
}
