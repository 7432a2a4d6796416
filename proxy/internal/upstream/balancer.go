package upstream

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
)

// grpc-go keeps a connection to every address; picker chooses one for each
// call. Balancers are registered by name for the whole process, so each address
// brings its member as an attribute.
func init() {
	balancer.Register(base.NewBalancerBuilder("kvorum_members", builder{}, base.Config{}))
}

// memberKey is the attribute of an address that holds its member.
type memberKey struct{}

// route selects the member for a call, and returns the one that was chosen.
type route struct {
	want   *member   // nil: any healthy member
	avoid  []*member // they have handed the call back
	member atomic.Pointer[member]
}

// prefers reports whether m is a first choice for the call. r may be nil.
func (r *route) prefers(m *member) bool {
	return m.is(healthy) && (r == nil || !slices.Contains(r.avoid, m))
}

type routeKey struct{}

// onMember returns a context whose calls go to m.
func onMember(ctx context.Context, m *member) context.Context {
	return context.WithValue(ctx, routeKey{}, &route{want: m})
}

type builder struct{}

// picker chooses among the connected members.
type picker struct {
	ready []connected
	turn  atomic.Uint32
}

type connected struct {
	*member
	conn balancer.SubConn
}

func (builder) Build(info base.PickerBuildInfo) balancer.Picker {
	p := new(picker)
	for conn, about := range info.ReadySCs {
		if m, ok := about.Address.Attributes.Value(memberKey{}).(*member); ok {
			p.ready = append(p.ready, connected{m, conn})
		}
	}
	p.turn.Store(rand.Uint32()) // so that proxies start with different members
	return p
}

// Pick returns the next healthy member. If there is none, it returns a
// configured one, which can explain the failure.
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	if len(p.ready) == 0 {
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	c, _ := info.Ctx.Value(routeKey{}).(*route)
	if c != nil && c.want != nil {
		for _, r := range p.ready {
			if r.member == c.want {
				return balancer.PickResult{SubConn: r.conn}, nil
			}
		}
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable // until it is connected
	}
	picked := p.next(c)
	if picked == nil {
		return balancer.PickResult{}, ErrUnavailable
	}
	if c != nil {
		c.member.Store(picked.member)
	}
	return balancer.PickResult{SubConn: picked.conn}, nil
}

func (p *picker) next(c *route) (picked *connected) {
	turn := int(p.turn.Add(1) % uint32(len(p.ready)))
	for i := range p.ready {
		r := &p.ready[(turn+i)%len(p.ready)]
		if c.prefers(r.member) {
			return r
		}
		if picked == nil && (r.is(healthy) || r.configured.Load() && !r.is(foreign)) {
			picked = r
		}
	}
	return picked
}
