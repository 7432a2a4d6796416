package failover

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// unconfirmed returns the endpoints that a write should avoid if it cannot be repeated. A member that is cut off passes
// probes until its election timeout, so each endpoint has to confirm its leader with a quorum. Once one has done so, the
// others get the time grace. Such writes are rare, except at a proxy, which therefore skips this.
//
// An endpoint that refuses is failing, but is not among the result: it knows of an election, so it cannot pass the write to a
// failed leader.
func (p *Pool) unconfirmed(ctx context.Context, grace time.Duration) (avoid []*Endpoint) {
	p.mu.Lock()
	conn, endpoints := p.mu.conn, p.mu.endpoints
	if conn == nil || len(endpoints) < 2 || p.options.Proxy || ctx.Value(pinKey{}) != nil {
		p.mu.Unlock()
		return nil
	}
	p.probeAllLocked() // during a long election none confirms, and only a probe distinguishes a waiting member from a frozen one
	p.mu.Unlock()

	checking, cancel := context.WithCancel(metadata.AppendToOutgoingContext(requireLeader(p.ctx), extension.ConfirmHeader, "true"))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(verifyTimeOf(ctx), cancel).Stop()
	var checks sync.WaitGroup
	for _, e := range endpoints {
		checks.Go(func() {
			_, err := p.checkHealth(Pin(checking, e), conn)
			p.mu.Lock()
			defer p.mu.Unlock()
			switch {
			case err == nil:
				e.failed, e.heard = false, time.Now()
				time.AfterFunc(grace, cancel)
			case checking.Err() == nil && isRefusal(err):
				e.failed = true
			default:
				avoid = append(avoid, e)
			}
		})
	}
	checks.Wait()
	return avoid
}
