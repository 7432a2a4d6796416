package failover

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/rpc"
)

const (
	probeDelay    = 100 * time.Millisecond // most requests end before their endpoint is probed
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 10 * time.Second

	// A probe is overdue after overdueBase + roundTrips*Endpoint.roundTrip. A new connection needs that many round
	// trips.
	overdueBase  = 500 * time.Millisecond
	roundTrips   = 4
	roundTripMax = 2 * time.Second

	pollInterval = 20 * time.Millisecond // while an endpoint is compared with the others
)

// probe is one health check. The fields after done are set before it is closed.
type probe struct {
	began time.Time
	done  chan struct{}

	ok   bool
	took time.Duration
}

func (r *probe) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

func (r *probe) passed() bool { return r.ended() && r.ok }

// passesWithin waits for the result until the probe has run for a time.
func (r *probe) passesWithin(ctx context.Context, limit time.Duration) bool {
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-time.After(time.Until(r.began.Add(limit))):
	}
	return r.passed()
}

func (p *Pool) probesLocked() bool { return p.mu.conn != nil && len(p.mu.endpoints) > 1 }

// refreshLocked returns a probe of an endpoint that is running or recent.
func (p *Pool) refreshLocked(e *Endpoint) *probe {
	if e.probe != nil && time.Since(e.probe.began) < probeInterval {
		return e.probe
	}
	return p.probeLocked(e)
}

// probeLocked starts a probe of an endpoint, unless one is running. Without a connection, the result has passed.
func (p *Pool) probeLocked(e *Endpoint) *probe {
	if e.probe != nil && !e.probe.ended() {
		return e.probe
	}
	r, conn := &probe{began: time.Now(), done: make(chan struct{})}, p.mu.conn
	if conn == nil {
		r.ok = true
		close(r.done)
		return r
	}
	e.probe = r
	p.running.Go(func() {
		position, err := checkHealth(metadata.AppendToOutgoingContext(Pin(p.ctx, e), requestid.CaughtUpHeader, "true"), conn)
		r.ok, r.took = err == nil, time.Since(r.began)

		p.mu.Lock()
		defer p.mu.Unlock()
		close(r.done)
		close(p.mu.position.probed)
		p.mu.position.probed = make(chan struct{})
		e.failing, e.silent = !r.ok, !r.ok && r.took > overdueBase
		if r.ok || position.History != 0 { // a member that is catching up honors IDs too
			p.reportLocked(e, position)
		}
		if r.ok {
			e.heard, e.roundTrip = time.Now(), min(max(r.took, e.roundTrip*3/4), roundTripMax)
		}
	})
	return r
}

// checkHealth succeeds if a server responds and knows a leader. That needs no login, no disk and no quorum, so a busy
// member passes too.
func checkHealth(ctx context.Context, conn grpc.ClientConnInterface) (position requestid.Position, _ error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader, rpc.Urgent, "true")
	var trailer metadata.MD
	r, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	if texts := trailer[requestid.PositionHeader]; len(texts) > 0 {
		position = requestid.ParsePosition(texts[0])
	}
	switch {
	case status.Code(err) == codes.Unimplemented:
		return position, nil
	case err == nil && r.Status != healthpb.HealthCheckResponse_SERVING:
		return position, ErrUnavailable
	}
	return position, err
}

// monitor checks an endpoint for as long as calls are pending there.
func (p *Pool) monitor(e *Endpoint) {
	for wait := probeDelay; pause.For(p.ctx, wait); wait = probeInterval {
		p.mu.Lock()
		busy := len(e.pending) > 0
		e.monitored = busy
		p.mu.Unlock()
		if !busy {
			return
		}
		if p.shouldLeave(p.ctx, e) {
			p.abandonCalls(e)
		}
	}
}

func (p *Pool) abandonCalls(e *Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range e.pending {
		repeatable := !c.write || c.recorded
		if c.abandon != nil && repeatable {
			c.abandon(ErrAbandoned)
		}
	}
}

// shouldLeave reports whether an endpoint fails its probe while another passes one (F2).
func (p *Pool) shouldLeave(ctx context.Context, e *Endpoint) bool {
	p.mu.Lock()
	own, limit := p.refreshLocked(e), overdueBase+roundTrips*e.roundTrip
	p.mu.Unlock()
	if own.passesWithin(ctx, limit) {
		return false
	}

	p.mu.Lock()
	receiving := !own.ended() && time.Since(e.heard) < limit // the probe is queued behind other traffic
	if !own.ended() {
		e.silent = !receiving
	}
	p.mu.Unlock()
	if receiving {
		return false
	}
	other := p.findWorking(ctx, e, own)
	if other == nil {
		return false
	}

	// An election may just have ended, or the client itself may be slow. Both affect the other endpoint too.
	p.mu.Lock()
	own = p.probeLocked(e)
	p.mu.Unlock()
	return !own.passesWithin(ctx, time.Since(own.began)+pollInterval+roundTrips*min(other.took, roundTripMax))
}

// findWorking probes the endpoints other than e, and returns the first probe that passes. It returns nil if none does
// in time, or if the probe of e passes after all.
func (p *Pool) findWorking(ctx context.Context, e *Endpoint, own *probe) (found *probe) {
	var others []*probe
	p.mu.Lock()
	for _, other := range p.mu.endpoints {
		if other != e && other.standing == Preferred {
			others = append(others, p.probeLocked(other))
		}
	}
	p.mu.Unlock()
	pause.Until(ctx, pollInterval, roundTripMax, func() bool {
		running := false
		for _, r := range others {
			if !r.ended() {
				running = true
			} else if r.ok {
				found = r
			}
		}
		return found != nil || !running || own.passed()
	})
	if own.passed() {
		return nil
	}
	return found
}
