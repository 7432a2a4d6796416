package failover

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/format/requestid"
)

// unconfirmed returns the endpoints that a write should avoid if it cannot be repeated. A member that is cut off passes
// probes until its election timeout, so each endpoint has to confirm its leader with a quorum. Once one has done so, the
// others get the time grace. Such writes are rare, except at a proxy, which therefore skips this check.
func (p *Pool) unconfirmed(ctx context.Context, grace time.Duration) (avoid []*Endpoint) {
	p.mu.Lock()
	conn, endpoints, probes := p.mu.conn, p.mu.endpoints, p.probesLocked()
	p.mu.Unlock()
	if !probes || p.options.Proxy || ctx.Value(pinKey{}) != nil {
		return nil
	}

	// A deadline would count as a timeout of the endpoint.
	checking, cancel := context.WithCancel(metadata.AppendToOutgoingContext(p.ctx, requestid.ConfirmHeader, "true"))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(verifyTimeOf(ctx), cancel).Stop()
	passed, late := make([]bool, len(endpoints)), make([]bool, len(endpoints))
	var checks sync.WaitGroup
	for i, e := range endpoints {
		checks.Go(func() {
			_, err := checkHealth(Pin(checking, e), conn)
			if passed[i], late[i] = err == nil, checking.Err() != nil; passed[i] {
				time.AfterFunc(grace, cancel)
			}
		})
	}
	checks.Wait()

	// During an election, a member that knows of it is better than one that still trusts the old leader.
	electing := !slices.Contains(passed, true)
	for i, e := range endpoints {
		if !passed[i] && (late[i] || !electing) {
			avoid = append(avoid, e)
		}
	}
	return avoid
}
