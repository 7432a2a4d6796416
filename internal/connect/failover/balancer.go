package failover

import (
	"slices"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/connectivity"
)

const balancerName = "kvorum_failover"

// gRPC finds balancers only in a registry for the whole process, so each call brings its pool in its context.
func init() { balancer.Register(balancerBuilder{}) }

type callKey struct{}

// balancerBuilder lets gRPC's round-robin balancer maintain the connections, and replaces its picker.
type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

func (balancerBuilder) Build(conn balancer.ClientConn, o balancer.BuildOptions) balancer.Balancer {
	return balancer.Get(roundrobin.Name).Build(balancerConn{conn}, o)
}

type balancerConn struct{ balancer.ClientConn }

func (c balancerConn) UpdateState(s balancer.State) {
	p := &picker{roundRobin: s, connections: map[string]balancer.State{}}
	for _, child := range endpointsharding.ChildStatesFromPicker(s.Picker) {
		p.connections[child.Endpoint.Addresses[0].Addr] = child.State
	}
	s.Picker = p
	c.ClientConn.UpdateState(s)
}

type picker struct {
	roundRobin  balancer.State
	connections map[string]balancer.State // by address
}

func (k *picker) ready(e *Endpoint) bool {
	return k.connections[e.Address].ConnectivityState == connectivity.Ready
}

func (k *picker) lacks(e *Endpoint) bool { return k.connections[e.Address].Picker == nil }

func (k *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	chosen, err := k.choose(info.Ctx.Value(callKey{}).(*call))
	if err != nil {
		return balancer.PickResult{}, err
	}
	return chosen.Pick(info)
}

func (k *picker) choose(c *call) (balancer.Picker, error) {
	if c.pinned != nil {
		if k.lacks(c.pinned) {
			return nil, balancer.ErrNoSubConnAvailable // wait until the resolver reports the endpoint
		}
		return k.connections[c.pinned.Address].Picker, nil
	}
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	// For maintenance calls, etcd's client connects to a single member with the options of its main connection.
	sideConnection := !p.options.Proxy && slices.ContainsFunc(p.mu.endpoints, k.lacks)
	if sideConnection || k.roundRobin.ConnectivityState != connectivity.Ready {
		if c.repeatsWrite() {
			return nil, ErrUnavailable
		}
		c.recorded = false
		return k.roundRobin.Picker, nil
	}
	i := p.chooseLocked(c, p.mu.turn, k.ready)
	if i < 0 {
		return nil, ErrUnavailable
	}
	p.mu.turn = i + 1
	return k.connections[c.endpoint.Address].Picker, nil
}
