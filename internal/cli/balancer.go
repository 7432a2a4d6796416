package cli

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/roundrobin"
)

const (
	balancerName = "kvorum_responsive"

	// skipTime exceeds the 16 seconds after which the default keepalive closes the connection to a hung member.
	skipTime = 20 * time.Second
)

// gRPC finds balancers only in a registry for the whole process.
func init() { balancer.Register(balancerBuilder{}) }

// skipSilentEndpoints makes a client skip endpoints at which a call has recently timed out without a response. With
// plain round robin, an operation of several calls would reach a hung member in nearly every attempt.
func skipSilentEndpoints() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithDisableServiceConfig(), // the client library's, which selects round robin
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"` + balancerName + `": {}}]}`),
	}
}

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return balancerName }

func (balancerBuilder) Build(conn balancer.ClientConn, o balancer.BuildOptions) balancer.Balancer {
	return balancer.Get(roundrobin.Name).Build(&skippingConn{ClientConn: conn}, o)
}

// skippingConn wraps each picker of the round-robin balancer.
type skippingConn struct {
	balancer.ClientConn
	silent silentConns
}

func (c *skippingConn) UpdateState(s balancer.State) {
	endpoints := len(endpointsharding.ChildStatesFromPicker(s.Picker))
	s.Picker = &skippingPicker{inner: s.Picker, endpoints: endpoints, silent: &c.silent}
	c.ClientConn.UpdateState(s)
}

type skippingPicker struct {
	inner     balancer.Picker
	endpoints int
	silent    *silentConns
}

// Pick returns the next connection that is not silent, or a silent one if no other is ready.
func (p *skippingPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	picked, err := p.inner.Pick(info)
	for n := 1; err == nil && n < p.endpoints && p.silent.contains(picked.SubConn); n++ {
		picked, err = p.inner.Pick(info)
	}
	conn := picked.SubConn
	picked.Done = func(call balancer.DoneInfo) { // round robin has no callback of its own
		if deadline, ok := info.Ctx.Deadline(); ok && time.Until(deadline) <= 0 && !call.BytesReceived {
			// If more than half are silent, the cluster has no quorum, and timeouts do not identify a faulty member.
			p.silent.add(conn, p.endpoints/2)
		}
	}
	return picked, err
}

// silentConns lists the connections on which calls have timed out. It is safe for concurrent use.
type silentConns struct {
	mu   sync.Mutex
	list []silentConn // the latest comes last
}

type silentConn struct {
	conn balancer.SubConn
	at   time.Time
}

// add records a timeout, and forgets all but the latest limit connections.
func (s *silentConns) add(conn balancer.SubConn, limit int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = slices.DeleteFunc(s.list, func(c silentConn) bool { return c.conn == conn })
	s.list = append(s.list, silentConn{conn, time.Now()})
	s.list = s.list[max(0, len(s.list)-limit):]
}

func (s *silentConns) contains(conn balancer.SubConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.list, func(c silentConn) bool { return c.conn == conn && time.Since(c.at) < skipTime })
}
