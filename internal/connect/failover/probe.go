package failover

import (
	"context"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/rules/pace"
	"github.com/kvorum/kvorum/rpc"
)

const (
	probeDelay    = 100 * time.Millisecond // most requests end before their endpoint is probed
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 10 * time.Second

	// A probe is overdue after overdueBase + roundTrips*probeRecord.roundTrip. A new connection needs that many round
	// trips.
	overdueBase  = 500 * time.Millisecond
	roundTrips   = 4
	roundTripMax = 2 * time.Second
)

// probeRecord is what probes have found at an endpoint.
type probeRecord struct {
	state       state         // working, failing or silent
	latest      *probe        // may be nil
	passed      time.Time     // when a probe or a heartbeat has last shown that it works
	roundTrip   time.Duration // a decaying maximum of the probes' durations
	history     uint64        // the history ID in the last position that it has reported; 0 if it ignores request IDs
	lost        time.Time     // when checks last showed that some calls reach a failed member
	recovered   time.Time     // when a probe last passed after one that failed
	repetitions int           // how often calls were abandoned for that reason
	reported    time.Time     // when a probe last passed or returned a position
}

func (e *Endpoint) overdueLocked() time.Duration { return overdueBase + roundTrips*e.probed.roundTrip }

// A probe sends a health check, and another one whenever the last is overdue. The first response is its result.
type probe struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{}

	response // set before done is closed
}

// response is the result of a health check.
type response struct {
	ok       bool
	position requestid.Position
	took     time.Duration
	overtook bool // the first check of the probe is still pending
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

// refreshLocked returns a probe of an endpoint that is running or recent.
func (p *Pool) refreshLocked(e *Endpoint) *probe {
	if r := e.probed.latest; r != nil && time.Since(r.began) < probeInterval {
		return r
	}
	return p.probeLocked(e)
}

// probeLocked starts a probe of an endpoint, unless one is running.
func (p *Pool) probeLocked(e *Endpoint) *probe {
	if r := e.probed.latest; r == nil || r.ended() {
		e.probed.latest = p.startProbeLocked(pin{endpoint: e})
	}
	return e.probed.latest
}

// startProbeLocked starts a probe, whose result is recorded if it is the latest of its endpoint by then. Without a
// connection, it has passed.
func (p *Pool) startProbeLocked(to pin) *probe {
	r := &probe{began: time.Now(), cancel: func() {}, done: make(chan struct{})}
	conn, e := p.mu.conn, to.endpoint
	if conn == nil {
		r.ok = true
		close(r.done)
		return r
	}
	ctx := metadata.AppendToOutgoingContext(context.WithValue(p.ctx, pinKey{}, to), requestid.CaughtUpHeader, "true")
	ctx, r.cancel = context.WithCancel(ctx)
	overdue := e.overdueLocked()
	second := overdue
	if delay, loses := e.lostDelayLocked(); loses {
		second = delay
	} else if p.isNewcomerLocked() {
		second = probeTimeout
	} else if len(p.mu.endpoints) > 1 {
		second += p.budget.Clients().Slack() // the other endpoints are a better remedy
	}
	p.running.Go(func() {
		defer r.cancel()
		r.response = p.firstResponse(ctx, conn, second, overdue)

		p.mu.Lock()
		defer p.mu.Unlock()
		close(r.done)
		p.mu.position.probed.Broadcast()
		if e.probed.latest == r {
			p.recordLocked(e, r)
		}
	})
	return r
}

func (p *Pool) recordLocked(e *Endpoint, r *probe) {
	if r.ok || r.position.History != 0 { // a member that is catching up honors IDs too
		p.reportLocked(e, r.position)
	}
	// One recovery follows each election. Two in a short time suggest a balancer with a member that is cut off.
	alternates := false
	if r.ok && e.probed.state == failing && len(p.mu.endpoints) == 1 {
		alternates = time.Since(e.probed.recovered) < probeTimeout
		e.probed.recovered = time.Now()
	}
	switch {
	case r.ok:
		e.probed.state, e.probed.roundTrip = working, min(max(r.took, e.probed.roundTrip*3/4), roundTripMax)
		e.heard, e.probed.passed, e.spare.due = time.Now(), r.began, time.Time{}
	case r.took > overdueBase:
		e.probed.state = silent
	default:
		e.probed.state = failing
	}
	if alternates || (r.ok && r.overtook) {
		e.probed.lost = time.Now()
	}
	if r.ok && e.losesCallsLocked() {
		p.repeatLostLocked(e, r)
	}
}

// firstResponse sends health checks until one of them ends: the second after a delay, and further ones at an interval.
func (p *Pool) firstResponse(ctx context.Context, conn grpc.ClientConnInterface, delay, interval time.Duration) response {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first, later := make(chan response, 1), make(chan response, 1)
	for results := first; ; results, delay = later, interval+p.budget.Spend(probeTimeout) {
		checks.Go(func() {
			began := time.Now()
			position, err := p.checkHealth(ctx, conn)
			select {
			case results <- response{ok: err == nil, position: position, took: time.Since(began)}:
			default:
			}
		})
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
	}
}

// checkHealth succeeds if a server responds and knows a leader. That needs no login, no disk and no quorum, so a busy
// member passes too.
func (p *Pool) checkHealth(ctx context.Context, conn grpc.ClientConnInterface) (position requestid.Position, _ error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader, rpc.Urgent, "true")
	var trailer metadata.MD
	r, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	if !p.accepts(ctx, lineageOf(trailer).ID) {
		return position, errForeign
	}
	if texts := trailer[requestid.PositionHeader]; len(texts) > 0 {
		position = requestid.ParsePosition(texts[0])
	}
	if err == nil {
		p.budget.Observe(clientsOf(trailer))
	}
	switch {
	case status.Code(err) == codes.Unimplemented:
		return position, nil
	case err == nil && r.Status != healthpb.HealthCheckResponse_SERVING:
		return position, ErrUnavailable
	}
	return position, err
}

// clientsOf returns the size of the fleet in the trailer of a health check. Servers omit that of a small one.
func clientsOf(trailer metadata.MD) pace.Clients {
	var n int64
	if texts := trailer[heartbeatpb.ClientsHeader]; len(texts) > 0 {
		n, _ = strconv.ParseInt(texts[0], 10, 64)
	}
	return pace.Clients(n)
}
