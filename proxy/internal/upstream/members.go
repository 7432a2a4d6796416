package upstream

import (
	"context"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/commandpb"
)

// condition is the result of the latest health check.
type condition int32

const (
	unknown condition = iota
	healthy
	unhealthy
	foreign // belongs to another cluster
)

// member is the member at one address.
type member struct {
	// Immutable.
	*failover.Endpoint

	condition  atomic.Int32
	configured atomic.Bool // the address comes from Options.Endpoints or Options.Lookup

	// Under Upstream.mu.
	id      uint64
	reason  string          // why it is not healthy
	dialErr error           // error of the latest attempt to connect
	ctx     context.Context // ends when it becomes unhealthy
	cancel  context.CancelFunc
}

func (m *member) is(c condition) bool { return condition(m.condition.Load()) == c }

func (m *member) standing() failover.Standing {
	switch {
	case m.is(healthy):
		return failover.Preferred
	case m.configured.Load() && !m.is(foreign):
		return failover.LastResort
	}
	return failover.Excluded // U2
}

func (u *Upstream) all() []*member {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.mu.members
}

// setMembers sets the addresses in use, and returns the new state of the
// resolver.
func (u *Upstream) setMembers(configured, found []string) resolver.State {
	u.mu.Lock()
	defer u.mu.Unlock()
	former := u.mu.members
	u.mu.members = nil
	var state resolver.State
	var endpoints []*failover.Endpoint
	for i, address := range append(slices.Clone(configured), found...) {
		if slices.ContainsFunc(u.mu.members, func(m *member) bool { return m.Address == address }) {
			continue
		}
		m := &member{Endpoint: &failover.Endpoint{Address: address}, reason: "not checked yet"}
		if at := slices.IndexFunc(former, func(m *member) bool { return m.Address == address }); at >= 0 {
			m = former[at]
		} else {
			m.ctx, m.cancel = context.WithCancel(context.Background())
			m.cancel()
		}
		m.configured.Store(i < len(configured))
		u.mu.members = append(u.mu.members, m)
		u.pool.SetStanding(m.Endpoint, m.standing())
		endpoints = append(endpoints, m.Endpoint)
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	u.pool.SetEndpoints(endpoints)
	for _, m := range former {
		if !slices.Contains(u.mu.members, m) {
			m.cancel()
		}
	}
	return state
}

// sync updates the addresses. It returns false if some are still unknown.
func (u *Upstream) sync(ctx context.Context) (known bool) {
	ctx, cancel := context.WithTimeout(ctx, u.options.ConnectTimeout)
	defer cancel()
	configured, found, known := u.list(true), u.list(false), true
	if u.options.Lookup != nil {
		endpoints, err := u.options.Lookup(ctx)
		if err == nil {
			endpoints, err = addresses(endpoints, u.options.TLS != nil)
		}
		if err != nil {
			u.options.Logger.Warn("could not look up the endpoints", "error", err)
			known = false
		} else {
			configured = endpoints
		}
	}
	if u.options.SyncInterval > 0 {
		advertised, all := u.advertised(ctx, configured)
		if known = known && all; len(advertised) > 0 {
			found = advertised
		}
	}
	before := u.all()
	state := u.setMembers(configured, found)
	if slices.Equal(before, u.all()) {
		return known
	}
	u.resolver.UpdateState(state)
	u.conn.ResetConnectBackoff()
	u.options.Logger.Info("the members' addresses changed", "endpoints", append(u.list(true), u.list(false)...))
	return known
}

// advertised returns the client URLs in the cluster's member list, except those
// of members that have a configured address. It returns false if some members
// have not published theirs yet.
func (u *Upstream) advertised(ctx context.Context, configured []string) (found []string, all bool) {
	if u.Health() != nil {
		return nil, false
	}
	list, err := pb.NewClusterClient(u).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		u.options.Logger.Debug("could not list the members", "error", err)
		return nil, status.Code(err) != codes.Unavailable // without permission, another attempt is useless
	}
	known := map[uint64]bool{}
	for _, m := range u.all() {
		if slices.Contains(configured, m.Address) && m.is(healthy) {
			known[u.memberID(m)] = true
		}
	}
	all = true
	for _, m := range list.Members {
		if known[m.ID] || commandpb.IsReplica(m) { // a read replica may be far away, so it must be configured
			continue
		}
		// A member may advertise anything.
		urls, err := addresses(m.ClientURLs, u.options.TLS != nil)
		if all = all && len(urls) > 0; err == nil {
			found = append(found, urls...)
		}
	}
	slices.Sort(found)
	return found, all
}

func (u *Upstream) memberID(m *member) uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return m.id
}

// list returns the configured addresses, or the others.
func (u *Upstream) list(configured bool) (addresses []string) {
	for _, m := range u.all() {
		if m.configured.Load() == configured {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}

// Member is the condition of an address.
type Member struct {
	Address string
	Healthy bool
}

// Members returns all addresses in use.
func (u *Upstream) Members() (all []Member) {
	for _, m := range u.all() {
		all = append(all, Member{m.Address, m.is(healthy)})
	}
	return all
}
