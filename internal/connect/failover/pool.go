// Package failover chooses the member for each request of the command-line client, the agents and the proxy, over gRPC
// and HTTP alike. It also decides which errors are worth another attempt, and how long to wait before it.
//
// The duration of a request says little about its member: a watch or a long poll may be silent for hours. So while
// requests are pending at an endpoint, a Pool probes it with gRPC health checks. If it stops responding, loses its
// leader or is catching up while another endpoint works, the pool abandons those requests and repeats them there.
//
//	F1: a request that may have been executed is repeated or abandoned only if it is safe to repeat. Request IDs
//	    make that true for most writes; see write.go.
//	F2: a request is abandoned only after another endpoint has passed a probe.
//	F3: a pool sends no probes while it is idle. With only one endpoint, it sends them only for the IDs of writes.
package failover

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// Options configures a Pool. The zero value suits a command.
type Options struct {
	// Proxy distributes HTTP requests over the endpoints; otherwise they stay with one, beginning with the first. It also
	// asks the last candidate for a gRPC call not to hand it back, since the proxy's client may not retry.
	Proxy bool
}

// Pool is a set of endpoints of one cluster. It is safe for concurrent use.
type Pool struct {
	// Immutable.
	options Options
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		conn      grpc.ClientConnInterface // for probes; nil until Attach
		endpoints []*Endpoint
		position  knownPosition
		timeouts  []timeout // the latest comes last
		turn      int       // index at which the endpoint search for a gRPC call begins
		current   int       // index at which the endpoint search for an HTTP request begins
	}
}

// Standing is what the owner of a pool knows about an endpoint.
type Standing int

// The standings. A new endpoint is Preferred.
const (
	Preferred  Standing = iota
	LastResort          // it cannot serve, but can explain why
	Excluded            // it receives only pinned calls
)

// Endpoint is the address of a member or proxy, and what a pool has observed there.
type Endpoint struct {
	Address string // as gRPC's resolver reports it; immutable

	// Protected by Pool.mu.
	standing  Standing
	pending   map[*call]struct{}
	monitored bool          // a goroutine runs Pool.monitor
	heard     time.Time     // when a call or probe last succeeded
	probe     *probe        // the latest, or nil
	failing   bool          // the last completed probe has failed, or it has since proved to be a learner
	silent    bool          // a probe is overdue
	roundTrip time.Duration // a decaying maximum of the probes' durations
	history   uint64        // the history in the last position that it has reported; 0 if it ignores request IDs
	reported  time.Time     // when a probe last passed or returned a position
}

// timeout records a call that reached its deadline. Its member may pass probes although its disk hangs.
type timeout struct {
	endpoint *Endpoint
	at       time.Time
}

const (
	// skipTime is how long an endpoint is avoided after a timeout.
	skipTime = 20 * time.Second

	// freshTime is how long a response counts as evidence that an endpoint is alive.
	freshTime = time.Second
)

// NewPool returns a pool of endpoints. The caller must call Close.
func NewPool(o Options, addresses ...string) *Pool {
	p := &Pool{options: o}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.position.probed = make(chan struct{})
	p.mu.turn = rand.IntN(math.MaxInt16) // so that clients start with different members
	for _, address := range addresses {
		p.mu.endpoints = append(p.mu.endpoints, &Endpoint{Address: address})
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

// SetEndpoints replaces the endpoints.
func (p *Pool) SetEndpoints(endpoints []*Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.endpoints = endpoints
}

// SetStanding changes the standing of an endpoint.
func (p *Pool) SetStanding(e *Endpoint, s Standing) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.standing = s
}

// call is one attempt of a request.
type call struct {
	// Immutable.
	pool    *Pool
	pinned  *Endpoint               // nil: the pool chooses
	tried   []*Endpoint             // endpoints of earlier attempts
	avoid   []*Endpoint             // see unconfirmed
	write   bool                    // the call is not repeatable, so it prefers endpoints that responded recently
	abandon context.CancelCauseFunc // nil if it must not be abandoned

	history       uint64    // the history in the position of a write with an ID; otherwise 0
	reportedAfter time.Time // if set, the call repeats a write, and needs an endpoint that has reported its history since

	// Protected by Pool.mu.
	endpoint *Endpoint // nil until one is chosen
	recorded bool      // the endpoint honors the ID of the call
}

func (c *call) repeatsWrite() bool { return !c.reportedAfter.IsZero() }

// acceptsLocked reports whether it is safe to send the call to an endpoint.
func (c *call) acceptsLocked(e *Endpoint) bool {
	confirmed := e.history == c.history && !e.reported.Before(c.reportedAfter)
	return confirmed || !c.repeatsWrite()
}

// penaltyLocked orders the endpoints for a call. Each reason outweighs all later ones together.
func (p *Pool) penaltyLocked(e *Endpoint, c *call, now time.Time) (penalty int) {
	timedOut := func(t timeout) bool { return t.endpoint == e && now.Sub(t.at) < skipTime }
	for _, applies := range [...]bool{
		e.standing == LastResort,
		e.silent,
		slices.Contains(c.tried, e),
		slices.Contains(c.avoid, e),
		e.failing,
		slices.ContainsFunc(p.mu.timeouts, timedOut),
		c.history != 0 && c.history != e.history,
		c.write && now.Sub(e.heard) > freshTime,
	} {
		penalty *= 2
		if applies {
			penalty++
		}
	}
	return penalty
}

// chooseLocked assigns a call to the best usable endpoint, and returns its index, or -1 if there is none. Among equals,
// it takes the first at or after the index from.
func (p *Pool) chooseLocked(c *call, from int, usable func(*Endpoint) bool) int {
	all, now := p.mu.endpoints, time.Now()
	best, lowest := -1, math.MaxInt
	for n := 0; n < len(all) && lowest > 0; n++ {
		i := (from + n) % len(all)
		if all[i].standing == Excluded || !usable(all[i]) || !c.acceptsLocked(all[i]) {
			continue
		}
		if penalty := p.penaltyLocked(all[i], c, now); penalty < lowest {
			if best >= 0 {
				p.refreshLocked(all[best]) // a skipped endpoint has no other way to show that it works
			}
			best, lowest = i, penalty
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
	if e.pending == nil {
		e.pending = map[*call]struct{}{}
	}
	c.endpoint, e.pending[c] = e, struct{}{}
	c.recorded = c.history != 0 && c.history == e.history
	if !e.monitored && p.probesLocked() {
		e.monitored = true
		p.running.Go(func() { p.monitor(e) })
	}
}

// finish records the result of a call, and returns its endpoint, or nil if none was chosen.
func (p *Pool) finish(c *call, err error) *Endpoint {
	p.mu.Lock()
	defer p.mu.Unlock()
	e := c.endpoint
	if e == nil {
		return nil
	}
	delete(e.pending, c)
	if err == nil {
		e.heard = time.Now()
	} else if isTimeout(err) {
		list := slices.DeleteFunc(p.mu.timeouts, func(t timeout) bool { return t.endpoint == e })
		list = append(list, timeout{e, time.Now()})
		// If more than half time out, the cluster has no quorum, and timeouts do not identify a faulty member.
		p.mu.timeouts = list[max(0, len(list)-len(p.mu.endpoints)/2):]
	}
	return e
}

// candidates counts the endpoints that are worth an attempt, and all endpoints.
func (p *Pool) candidates(tried []*Endpoint) (n, all int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.mu.endpoints {
		if e.standing == Preferred && !e.silent && !slices.Contains(tried, e) {
			n++
		}
	}
	return n, len(p.mu.endpoints)
}
