package failover

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Options configures a Pool. The zero value suits a program.
type Options struct {
	// Command reports the rejection of a superseded source at once, unless the command has been running for a while.
	Command bool

	// Proxy distributes HTTP requests over the endpoints; otherwise they stay with one, beginning with the first. It also
	// asks the last candidate for a gRPC call not to hand it back, since the proxy's client may not retry.
	Proxy bool

	// Dialer is the one that opens the connections. The pool tells it which addresses of a host have failed.
	Dialer *resolve.Dialer

	// LearnerWait is how long streams look for a voter among several endpoints, before they end with ErrLearner. The
	// default is 5 s.
	LearnerWait time.Duration

	// Carry says when unary calls use a call stream.
	Carry CarryPolicy
}

// Pool is a set of endpoints of one cluster. It is safe for concurrent use.
type Pool struct {
	// Immutable.
	options Options
	created time.Time
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup
	budget  heartbeat.Budget
	hedges  chan struct{} // has an element for each pending hedge of a unary call

	superseded atomic.Pointer[time.Time] // the first rejection by a superseded source since a write has succeeded; may be nil

	mu struct {
		sync.Mutex
		conn      grpc.ClientConnInterface // for probes; nil until Attach
		links     *links                   // the balancer of conn; nil before its first call
		endpoints []*Endpoint
		position  knownPosition
		leader    knownLeader
		own       ownCluster
		checked   wake.Notifier // notified when a check has another result than the one before
		probed    wake.Notifier // notified when a probe ends
		learners  learnerSeries
		heartbeat pendingHeartbeat
		outage    time.Time     // when a monitor last found no endpoint that works
		spared    time.Time     // when considerSpare last opened a connection
		ttl       time.Duration // see situation
		next      int           // index at which the endpoint search for a gRPC call begins
		current   int           // index at which the endpoint search for an HTTP request begins

		// The caller of a renewal opens its hedge, so the pool counts those since the last response. Otherwise a renewal that is
		// only slow would never get more time.
		renewalsHedged int
	}
}

// NewPool returns a pool of endpoints. The caller must call Close.
func NewPool(o Options, addresses ...string) *Pool {
	o.Dialer = cmp.Or(o.Dialer, new(resolve.Dialer))
	o.LearnerWait = cmp.Or(o.LearnerWait, 5*time.Second)
	p := &Pool{options: o, created: time.Now(), hedges: make(chan struct{}, hedgesMax)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.next = rand.IntN(math.MaxInt16) // so that clients start with different members
	for _, address := range addresses {
		p.mu.endpoints = append(p.mu.endpoints, newEndpoint(address))
	}
	return p
}

// Attach provides the connection for probes, which must have been created with DialOptions. Without one, the pool
// fails over only after errors.
func (p *Pool) Attach(conn grpc.ClientConnInterface) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.conn = conn
}

// Budget returns the budget that the pool shares with the other repetitions of its client.
func (p *Pool) Budget() *heartbeat.Budget { return &p.budget }

// Close ends the probes.
func (p *Pool) Close() {
	p.Attach(nil)
	p.cancel()
	p.running.Wait()
}

// Endpoints returns the endpoints in their order. The caller must not change the slice.
func (p *Pool) Endpoints() []*Endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.endpoints
}

// An attemptSpec describes the next attempt of a request.
type attemptSpec struct {
	conn        grpc.ClientConnInterface // nil for HTTP
	request     *request                 // nil unless it is a unary gRPC call
	awaits      expectation
	needsHealth bool        // see AwaitHealthy
	tried       []*Endpoint // endpoints of earlier attempts
	unconfirmed []*Endpoint // see Pool.unconfirmed

	lineageID     uint64    // the history ID in the position of a write with an ID; otherwise 0
	reportedAfter time.Time // if set, the call repeats a write, and needs an endpoint that has reported its lineage since
}

// call is one attempt of a request.
type call struct {
	// Immutable.
	attemptSpec
	pool       *Pool
	ctx        context.Context         // ends with Pool.finish if abandon is set
	abandon    context.CancelCauseFunc // nil if it must not be abandoned
	pin        pin
	background bool // see Background
	renews     bool // it renews leases

	// Protected by Pool.mu.
	endpoint      *Endpoint  // nil until one is chosen
	expected      lineage.ID // the lineage that it has named; see survey.go
	link          *link      // nil for HTTP
	picked        *link      // the result of the next pick, if Pool.streamFor has made it already
	assigned      time.Time  // when its endpoint was chosen
	waiting       time.Time  // since when it expects a response; zero for a stream that has received one since its last request
	needsNoLeader bool       // see restartsList
	recorded      bool       // the endpoint honors the ID of the call
	hedged        int        // how often the request has been hedged; see hedge.go

	hedges hedging
}

type callKey struct{}

// newCall begins an attempt. The caller must pass it to finish.
func (p *Pool) newCall(ctx context.Context, next attemptSpec, mayAbandon bool) *call {
	c := &call{attemptSpec: next, pool: p, background: isBackground(ctx)}
	c.pin, _ = ctx.Value(pinKey{}).(pin)
	if mayAbandon {
		ctx, c.abandon = context.WithCancelCause(ctx)
	}
	c.ctx = context.WithValue(ctx, callKey{}, c)
	return c
}

func (c *call) repeatsWrite() bool { return !c.reportedAfter.IsZero() }

func (c *call) isRepeatableLocked() bool { return c.awaits != aCommit || c.recorded }

// acceptsLocked reports whether it is safe to send the call to an endpoint.
func (c *call) acceptsLocked(e *Endpoint, s state) bool {
	if s == excluded || (c.needsHealth && !e.isHealthy()) {
		return false
	}
	confirmed := e.lineageID == c.lineageID && !e.reported.Before(c.reportedAfter)
	return confirmed || !c.repeatsWrite()
}

// rank orders the endpoints for an attempt by their states. Among those that can serve, the ones that the request has a reason
// of its own to avoid come last.
func (a *attemptSpec) rank(e *Endpoint, s state) int {
	const step = int(excluded)
	switch {
	case s >= unhealthy:
		return 3*step + int(s)
	case slices.Contains(a.tried, e):
		return 2*step + int(s)
	case slices.Contains(a.unconfirmed, e):
		return step + int(s)
	}
	return int(s)
}

// chooseLocked assigns a call to the best usable endpoint, and returns its index, or -1 if there is none. Among equals,
// it takes the first at or after the index from.
func (p *Pool) chooseLocked(c *call, from int, usable func(*Endpoint) bool) int {
	all := p.mu.endpoints
	best, bestState, lowest := -1, working, math.MaxInt
	for n := 0; n < len(all) && lowest > 0; n++ {
		i := (from + n) % len(all)
		s := p.stateLocked(all[i])
		if !usable(all[i]) || !c.acceptsLocked(all[i], s) {
			continue
		}
		if s < stalled && c.awaits != aCommit && !c.background {
			s = working // the call moves quickly if the endpoint has failed, so it needs no recent sign of life
		}
		if rank := c.rank(all[i], s); rank < lowest {
			if best >= 0 && (!c.background || bestState >= failing) {
				p.refreshLocked(all[best]) // a skipped endpoint has no other way to show that it works
			}
			best, bestState, lowest = i, s, rank
		}
	}
	if best >= 0 {
		p.assignLocked(c, all[best])
	}
	return best
}

func (p *Pool) assignLocked(c *call, e *Endpoint) {
	if c.endpoint != nil { // gRPC picks again if a connection has closed meanwhile
		delete(c.endpoint.pending, c)
	}
	c.endpoint, e.pending[c] = e, struct{}{}
	c.expected = p.mu.own.lineage.ID
	c.recorded = c.lineageID != 0 && c.lineageID == e.lineageID
	p.awaitResponseLocked(c)
	c.assigned = c.waiting
	p.monitorLocked(e)
}

// finish ends an attempt and records its result. It returns its endpoint, or nil if none was chosen.
func (p *Pool) finish(c *call, err error) *Endpoint {
	if c.abandon != nil {
		defer c.abandon(nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	e := c.endpoint
	if e == nil {
		return nil
	}
	delete(e.pending, c)
	p.scheduleHedgeLocked(c) // stops the timer
	if err == nil {
		e.heard = time.Now()
		if c.background { // a member that serves these calls must not get a probe for each
			e.passed = e.heard
		} else if c.recorded {
			e.recordCommit(c.assigned, e.heard)
		}
	} else if isTimeout(err) && time.Since(c.waiting) >= probeDelay { // otherwise the endpoint has had no chance
		p.recordTimeoutLocked(e)
	}
	return e
}

// movesMin is how often a call may move even among fewer endpoints, since one endpoint may lead to several members.
const movesMin = 6

// prospects reports whether a gRPC call may move after this attempt, and whether another endpoint is worth an attempt.
func (p *Pool) prospects(ctx context.Context, a *attemptSpec) (mayMove, hasNext bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	candidates := 0
	for _, e := range p.mu.endpoints {
		if p.stateLocked(e) < unhealthy && !slices.Contains(a.tried, e) {
			candidates++
		}
	}
	mayMove = ctx.Value(pinKey{}) == nil && len(a.tried) < max(len(p.mu.endpoints), movesMin)
	return mayMove, mayMove && candidates > 1
}
