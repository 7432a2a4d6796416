package v3

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/rules/pace"
)

// fleet counts the clients of a member, and combines their periodic requests.
type fleet struct {
	connections func() int64 // immutable
	streams     atomic.Int64 // watch streams with heartbeats; behind a proxy, many share a connection

	mu    sync.Mutex
	round chan struct{} // closed when the gathered requests may continue; nil if there are none
}

func (f *fleet) clients() pace.Clients { return pace.Clients(max(f.connections(), f.streams.Load())) }

// gather delays a periodic request in a large fleet, so that it continues together with others.
//
// Renewals and barriers share a round of messages between the members only if they are pending at the same time. A round
// takes less than a millisecond, so nearly every renewal of a thousand idle clients would have its own, which costs several
// times as much as the request itself.
func (f *fleet) gather(ctx context.Context) {
	delay := f.clients().Gather()
	if delay == 0 {
		return
	}
	select {
	case <-f.join(delay):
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
