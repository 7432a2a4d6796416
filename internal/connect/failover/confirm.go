package failover

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// readiness says how well an endpoint suits a write that cannot be repeated. Higher is better.
type readiness int

const (
	unresponsive readiness = iota // frozen or unreachable
	unverified                    // it trusts a leader that no quorum has confirmed
	leaderless                    // it knows of an election, so it cannot pass the write to a failed leader
	confirmed
)

// unconfirmed returns the endpoints that a write should avoid if it cannot be repeated. A member that is cut off passes
// probes until its election timeout, so each endpoint has to confirm its leader with a quorum. Once one has done so, the
// others get the time grace. Such writes are rare, except at a proxy, which therefore skips this check.
func (p *Pool) unconfirmed(ctx context.Context, grace time.Duration) (avoid []*Endpoint) {
	p.mu.Lock()
	conn, endpoints := p.mu.conn, p.mu.endpoints
	p.mu.Unlock()
	if conn == nil || len(endpoints) < 2 || p.options.Proxy || ctx.Value(pinKey{}) != nil {
		return nil
	}

	// A deadline would count as a timeout of the endpoint.
	checking, cancel := context.WithCancel(p.ctx)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(verifyTimeOf(ctx), cancel).Stop()
	results := make([]readiness, len(endpoints))
	var checks sync.WaitGroup
	for i, e := range endpoints {
		checks.Go(func() {
			if results[i] = p.checkReadiness(Pin(checking, e), conn); results[i] == confirmed {
				time.AfterFunc(grace, cancel)
			}
		})
	}
	checks.Wait()

	best := slices.Max(results)
	for i, e := range endpoints {
		if results[i] < best {
			avoid = append(avoid, e)
		}
	}
	return avoid
}

// checkReadiness asks an endpoint to confirm its leader. An ordinary probe comes first: during a long election no
// endpoint confirms in time, and only that probe distinguishes a waiting member from a frozen one.
func (p *Pool) checkReadiness(ctx context.Context, conn grpc.ClientConnInterface) readiness {
	if _, err := p.checkHealth(ctx, conn); isFault(err, fault.NoLeader) {
		return leaderless
	} else if err != nil {
		return unresponsive
	}
	_, err := p.checkHealth(metadata.AppendToOutgoingContext(ctx, requestid.ConfirmHeader, "true"), conn)
	switch {
	case err == nil:
		return confirmed
	case ctx.Err() != nil:
		return unverified
	}
	return leaderless
}
