package failover

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

const (
	probeDelay    = 100 * time.Millisecond // most requests end before their endpoint is probed
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 10 * time.Second
)

// A probe sends a health check, and another one whenever the last is overdue. The first response is its result.
type probe struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{}

	response // set before done is closed
}

// response is the result of a health check.
type response struct {
	err      error
	position requestid.Position
	took     time.Duration
	overtook bool // the first check of the probe is still pending
}

func (r *probe) isRunning() bool {
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

func (r *probe) passed() bool { return !r.isRunning() && r.err == nil }

// passesWithin waits for the result until the probe has run for a time.
func (r *probe) passesWithin(ctx context.Context, limit time.Duration) bool {
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-time.After(time.Until(r.began.Add(limit))):
	}
	return r.passed()
}

// awaitProbes waits up to limit for a condition, which it evaluates under the pool's lock whenever a probe has ended.
func (p *Pool) awaitProbes(ctx context.Context, limit time.Duration, holdsLocked func() bool) {
	for end := time.Now().Add(limit); ; {
		p.mu.Lock()
		holds, probed := holdsLocked(), p.mu.probed.Next()
		p.mu.Unlock()
		if holds || time.Until(end) <= 0 || ctx.Err() != nil {
			return
		}
		select {
		case <-probed:
		case <-ctx.Done():
		case <-time.After(time.Until(end)):
		}
	}
}

// refreshLocked returns a probe of an endpoint that is running or recent.
func (p *Pool) refreshLocked(e *Endpoint) *probe {
	if r := e.probe; r != nil && time.Since(r.began) < probeInterval {
		return r
	}
	return p.probeLocked(e)
}

// probeLocked starts a probe of an endpoint, unless one is running.
func (p *Pool) probeLocked(e *Endpoint) *probe {
	if r := e.probe; r == nil || !r.isRunning() {
		e.probe = p.startProbeLocked(pin{endpoint: e})
		if e.asked.IsZero() && e.probe.isRunning() {
			e.asked = e.probe.began
		}
	}
	return e.probe
}

// startProbeLocked starts a probe, whose result is recorded if it is the latest of its endpoint by then. Without a
// connection, it has passed.
func (p *Pool) startProbeLocked(to pin) *probe {
	r := &probe{began: time.Now(), cancel: func() {}, done: make(chan struct{})}
	conn, e := p.mu.conn, to.endpoint
	if conn == nil {
		close(r.done)
		return r
	}
	ctx := metadata.AppendToOutgoingContext(context.WithValue(p.ctx, pinKey{}, to), extension.CaughtUpHeader, "true")
	ctx, r.cancel = context.WithCancel(requireLeader(ctx))
	overdue := e.probeLimit()
	second := overdue + p.timingLocked().recheck
	if time.Since(e.overtaken) < lossMemory {
		second = promptBase + roundTrips*e.roundTrip
	}
	p.running.Go(func() {
		defer r.cancel()
		r.response = p.firstResponse(ctx, conn, second, overdue)

		p.mu.Lock()
		defer p.mu.Unlock()
		close(r.done)
		p.mu.probed.Broadcast()
		if e.probe == r {
			p.recordLocked(e, r)
		}
	})
	return r
}

// recordLocked adds the result of a probe to the evidence.
func (p *Pool) recordLocked(e *Endpoint, r *probe) {
	now := time.Now()
	e.failed = r.err != nil
	if !e.failed || r.position.History != 0 { // a member that is catching up honors IDs too
		p.reportLocked(e, r.position)
	}
	if !isTimeout(r.err) {
		e.asked = time.Time{}
	}
	if e.refused && !e.failed {
		e.recovered = now
	}
	e.refused = isRefusal(r.err)
	e.down = time.Time{}
	if e.refused && (isFault(r.err, fault.NoLeader) || r.took > e.probeLimit()) {
		e.down = now
	}
	if e.failed {
		return
	}
	e.heard, e.passed = now, r.began
	e.spare.due = time.Time{}
	e.roundTrip = min(max(r.took, e.roundTrip*3/4), roundTripMax)
	if r.overtook {
		e.overtaken = now
	}
	for c := range e.pending {
		p.scheduleHedgeLocked(c)
	}
}

// isRefusal reports whether a health check has failed at a member of the cluster, rather than on the way there.
func isRefusal(err error) bool {
	return err != nil && isFault(err, fault.All...) && !errors.Is(err, errForeign)
}

// firstResponse sends health checks until one of them ends: the second after a delay, and further ones at an interval.
func (p *Pool) firstResponse(ctx context.Context, conn grpc.ClientConnInterface, delay, interval time.Duration) response {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first, later := make(chan response, 1), make(chan response, 1)
	send := func(results chan<- response) {
		checks.Go(func() {
			began := time.Now()
			position, err := p.checkHealth(ctx, conn)
			select {
			case results <- response{err: err, position: position, took: time.Since(began)}:
			default:
			}
		})
	}
	for send(first); ; {
		select {
		case r := <-first:
			return r
		case r := <-later:
			select {
			case <-first: // a member that wakes up responds to all checks at once, in any order
			case <-time.After(probeDelay):
				r.overtook = true
			}
			return r
		case <-time.After(delay):
		}
		send(later)
		delay = interval + p.budget.Spend(probeTimeout)
	}
}

func requireLeader(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
}

// checkHealth succeeds if a server responds, and meets the conditions in the headers of ctx. By default, that needs no login,
// no disk and no quorum, so a busy member passes too. The context must be pinned to an endpoint.
func (p *Pool) checkHealth(ctx context.Context, conn grpc.ClientConnInterface) (requestid.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, p.budget.Interval().Extend(probeTimeout))
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, extension.UrgentHeader, "true")
	var trailer metadata.MD
	r, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	reply, position := replyOf(trailer)
	if !p.accepts(ctx, ctx.Value(pinKey{}).(pin).endpoint, reply) {
		return requestid.Position{}, errForeign
	}
	if err == nil {
		p.budget.Observe(heartbeatpb.OfferOf(trailer))
	}
	p.observeRole(ctx.Value(pinKey{}).(pin).endpoint, trailer)
	switch {
	case status.Code(err) == codes.Unimplemented:
		return position, nil
	case err == nil && r.Status != healthpb.HealthCheckResponse_SERVING:
		return position, ErrUnavailable
	}
	return position, err
}
