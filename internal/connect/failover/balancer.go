package failover

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
)

const balancerName = "kvorum_failover"

// gRPC finds balancers only in a registry for the whole process, so each call brings its pool in its context.
func init() { balancer.Register(balancerBuilder{}) }

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

func (balancerBuilder) Build(conn balancer.ClientConn, _ balancer.BuildOptions) balancer.Balancer {
	return &links{conn: conn}
}

// links is the balancer of one grpc.ClientConn, and its picker. It keeps one connection to each address, and at times a
// spare one; see link.go.
type links struct {
	conn balancer.ClientConn  // immutable
	pool atomic.Pointer[Pool] // nil before the first call

	mu struct { // may be locked while Pool.mu is
		sync.Mutex
		routes map[string]*route // by address; nil after Close
	}
}

var errNoAddress = errors.New("there are no endpoints")

func (b *links) UpdateClientConnState(s balancer.ClientConnState) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	former := b.mu.routes
	b.mu.routes = map[string]*route{}
	for _, endpoint := range s.ResolverState.Endpoints {
		for _, address := range endpoint.Addresses {
			if err := b.addLocked(address, former); err != nil {
				return err
			}
		}
	}
	for _, r := range former {
		r.closeLocked()
	}
	b.publishLocked()
	return nil
}

// addLocked adds the route to an address. It takes that from former, if it is there.
func (b *links) addLocked(address resolver.Address, former map[string]*route) (err error) {
	if b.mu.routes[address.Addr] != nil {
		return nil
	}
	r := former[address.Addr]
	delete(former, address.Addr)
	if r == nil {
		r = &route{links: b, address: address}
		if r.current, err = r.connectLocked(false); err != nil {
			return err
		}
	}
	b.mu.routes[address.Addr] = r
	return nil
}

func (b *links) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.mu.routes {
		r.closeLocked()
	}
	b.mu.routes = nil
}

func (*links) ResolverError(error)                                        {} // the addresses are not looked up
func (*links) UpdateSubConnState(balancer.SubConn, balancer.SubConnState) {} // each link has a listener
func (*links) ExitIdle()                                                  {} // links reconnect by their own rules

// publishLocked makes waiting calls pick again. If no link is ready, it connects those that wait.
func (b *links) publishLocked() {
	if _, err := b.anyLocked(); err != nil {
		b.hurryLocked()
	}
	state := connectivity.TransientFailure
	switch _, err := b.anyLocked(); err {
	case nil:
		state = connectivity.Ready
	case balancer.ErrNoSubConnAvailable:
		state = connectivity.Connecting
	}
	b.conn.UpdateState(balancer.State{ConnectivityState: state, Picker: b})
}

// hurryLocked connects all links that wait.
func (b *links) hurryLocked() {
	for _, r := range b.mu.routes {
		r.current.hurryLocked()
	}
}

// anyLocked returns a random link that is ready, or else the error for the picker.
func (b *links) anyLocked() (found *link, err error) {
	ready := 0
	err = errNoAddress
	for _, r := range b.mu.routes {
		if r.current.unusable == nil {
			ready++
			if rand.N(ready) == 0 {
				found = r.current
			}
		} else if err != balancer.ErrNoSubConnAvailable {
			err = r.current.unusable
		}
	}
	if found != nil {
		return found, nil
	}
	return nil, err
}

func (b *links) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	c := info.Ctx.Value(callKey{}).(*call)
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pool.Store(c.pool)
	if c.conn == c.pool.mu.conn {
		c.pool.mu.links = b
	}
	l, headers, err := b.pickLocked(c, info.FullMethodName)
	if err != nil {
		return balancer.PickResult{}, err
	}
	return balancer.PickResult{SubConn: l.conn, Metadata: headers}, nil
}

// pickLocked returns the link of a call, and the headers that it adds. It requires the locks of both the pool and the balancer.
func (b *links) pickLocked(c *call, method string) (l *link, headers metadata.MD, err error) {
	l, c.picked = c.picked, nil
	if l == nil || l.unusable != nil {
		if l, err = b.chooseLocked(c); err != nil {
			return nil, nil, err
		}
	}
	// A side connection is meant for one member, whatever its lineage is, and a health check asks for the lineage.
	if e := cmp.Or(c.pin.endpoint, c.endpoint); e != nil && method != healthpb.Health_Check_FullMethodName {
		c.expected, headers = c.pool.mu.own.lineage.ID, c.pool.mu.own.expected
		if e.outsider != 0 {
			return l, nil, errForeign
		}
	}
	return l, headers, nil
}

// chooseLocked requires the locks of both the pool and the balancer.
func (b *links) chooseLocked(c *call) (*link, error) {
	p := c.pool
	lacks := func(e *Endpoint) bool { return b.mu.routes[e.Address] == nil }
	ready := func(e *Endpoint) bool { return !lacks(e) && b.mu.routes[e.Address].current.unusable == nil }
	use := func(e *Endpoint) (*link, error) {
		c.link = b.mu.routes[e.Address].current
		e.useLinkLocked(c.link)
		c.link.hurryLocked()
		return c.link, c.link.unusable
	}
	switch {
	case c.pin.spare != nil:
		return c.pin.spare, c.pin.spare.unusable
	case c.pin.endpoint != nil && lacks(c.pin.endpoint):
		return nil, balancer.ErrNoSubConnAvailable // wait until the resolver reports the endpoint
	case c.pin.endpoint != nil:
		return use(c.pin.endpoint)
	}

	// For maintenance calls, etcd's client connects to a single member with the options of its main connection.
	sideConnection := !p.options.Proxy && (c.conn != p.mu.conn || slices.ContainsFunc(p.mu.endpoints, lacks))
	if sideConnection || !slices.ContainsFunc(p.mu.endpoints, ready) {
		if c.repeatsWrite() {
			return nil, ErrUnavailable
		}
		c.recorded = false
		return b.anyLocked()
	}
	from := &p.mu.next
	if leader := p.leaderForLocked(c); leader >= 0 {
		from = &leader // the other calls keep their rotation
	}
	i := p.chooseLocked(c, *from, ready)
	if i < 0 {
		return nil, ErrUnavailable
	}
	*from = i + 1
	if !c.background && c.rank(c.endpoint, p.stateLocked(c.endpoint)) >= int(stalled) {
		b.hurryLocked() // even the best connected endpoint has failed, or has rejected this request
	}
	return use(c.endpoint)
}

// raceDelay is how long a connection may take before a spare one is opened beside it.
const raceDelay = 500 * time.Millisecond

// raceLocked opens spare connections, at doubling intervals, while a route is connecting and no other is ready. The
// kernel accepts connections for a frozen server, and the next one may reach another. The next spare is due after delay;
// isCharged says whether the budget has been charged for it.
func (b *links) raceLocked(r *route, delay, interval time.Duration, isCharged bool) {
	r.stopTimerLocked()
	var timer *time.Timer
	timer = time.AfterFunc(delay, func() {
		p := b.pool.Load()
		isAllowed := p != nil && p.timing().opensSpares
		b.mu.Lock()
		defer b.mu.Unlock()
		switch _, err := b.anyLocked(); {
		case r.timer != timer:
		case err == nil || !isAllowed:
			b.raceLocked(r, interval, interval, isCharged)
		case !isCharged:
			b.raceLocked(r, p.budget.Spend(probeTimeout), interval, true)
		default:
			r.openSpareLocked()
			b.raceLocked(r, 2*interval, 2*interval, false)
		}
	})
	r.timer = timer
}
