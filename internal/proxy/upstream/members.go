package upstream

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
)

// Members returns all addresses in use, with the results of their checks.
func (u *Upstream) Members() []failover.Member { return u.pool.Members() }

// resolverState returns the addresses in use for gRPC.
func (u *Upstream) resolverState() (state resolver.State) {
	for _, e := range u.pool.Endpoints() {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: e.Address})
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
		if known = known && all; all || len(advertised) > 0 {
			found = advertised
		}
	}
	if !u.pool.SetAddresses(configured, found) {
		return known
	}
	u.dialErrors.Clear()
	u.resolver.UpdateState(u.resolverState())
	u.conn.ResetConnectBackoff()
	u.options.Logger.Info("the members' addresses changed", "endpoints", append(u.list(true), u.list(false)...))
	return known
}

// advertised returns the client URLs in the cluster's member list, except those
// of members that have a configured address. It returns false if some members
// have not published theirs yet. If the request fails, it returns the URLs in use.
func (u *Upstream) advertised(ctx context.Context, configured []string) (found []string, all bool) {
	if u.Health() != nil {
		return nil, false
	}
	list, err := pb.NewClusterClient(u).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		u.options.Logger.Debug("could not list the members", "error", err)
		return u.list(false), status.Code(err) != codes.Unavailable // without permission, another attempt is useless
	}
	known := map[uint64]bool{}
	for _, m := range u.Members() {
		if slices.Contains(configured, m.Address) && m.Healthy {
			known[m.ID] = true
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

// list returns the configured addresses, or the others.
func (u *Upstream) list(configured bool) (addresses []string) {
	for _, m := range u.Members() {
		if m.Configured == configured {
			addresses = append(addresses, m.Address)
		}
	}
	return addresses
}
