package upstream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/rpc"
)

// probe checks all members with a linearizable read, and reports whether any
// condition changed.
func (u *Upstream) probe(ctx context.Context) (changed bool) {
	members := u.all()
	before := u.conditions(members)
	var checks sync.WaitGroup
	for _, m := range members {
		checks.Go(func() { u.check(ctx, m) })
	}
	checks.Wait()
	if ctx.Err() == nil {
		u.logHealth(members)
	}
	return !slices.Equal(before, u.conditions(members))
}

func (u *Upstream) conditions(members []*member) (all []int32) {
	for _, m := range members {
		all = append(all, m.condition.Load())
	}
	return all
}

const probeTimeout = 1500 * time.Millisecond

func (u *Upstream) check(ctx context.Context, m *member) {
	timed, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	busy := u.askBusy(timed, m)
	observe := u.BeginRead()
	// The member must not seem unhealthy because the calls of clients fill the connection.
	urgent := metadata.AppendToOutgoingContext(failover.Pin(timed, m.Endpoint), rpc.Urgent, "true")
	resp, err := pb.NewKVClient(u.conn).Range(urgent, &pb.RangeRequest{Key: []byte("health"), KeysOnly: true}, grpc.WaitForReady(true))
	applying := busy() && status.Code(err) == codes.DeadlineExceeded
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		observe(resp.GetHeader().GetClusterId(), resp.GetHeader().GetRevision())
	}
	now, reason := healthy, ""
	var cluster, id uint64
	switch status.Code(err) {
	case codes.OK:
		cluster, id = resp.GetHeader().GetClusterId(), resp.GetHeader().GetMemberId()
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		// It requires authentication, and can serve those who have it.
	default:
		now, reason = unhealthy, status.Convert(err).Message()
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	// A long apply delays reads on all members, but not keep-alives, so the last healthy member stays in use.
	if applying && !slices.ContainsFunc(u.mu.members, func(o *member) bool { return o != m && o.is(healthy) }) {
		return
	}
	if now == unhealthy && status.Code(err) == codes.DeadlineExceeded && m.dialErr != nil {
		reason = m.dialErr.Error()
	}
	if cluster != 0 {
		m.id = id
		if u.mu.cluster == 0 && m.configured.Load() {
			u.mu.cluster = cluster
		}
		if cluster != u.mu.cluster {
			now, reason = foreign, fmt.Sprintf("belongs to another cluster, %x", cluster)
		}
	}
	if now == healthy && cluster == 0 && !m.configured.Load() {
		now, reason = unknown, "does not report its cluster ID"
	}
	was := condition(m.condition.Swap(int32(now)))
	m.reason = reason
	u.pool.SetStanding(m.Endpoint, m.standing())
	if was == now {
		return
	}
	if now == healthy {
		m.ctx, m.cancel = context.WithCancel(context.Background())
	} else {
		m.cancel()
	}
	u.mu.changed.Broadcast()
}

// askBusy asks a healthy member whether it is ready, if a third of its check passes without a response. The returned
// function ends that, and reports whether the member has said so.
func (u *Upstream) askBusy(ctx context.Context, m *member) (ready func() bool) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan bool, 1)
	timer := time.AfterFunc(probeTimeout/3, func() { result <- m.is(healthy) && u.http.ready(ctx, m) })
	return func() bool {
		cancel()
		return !timer.Stop() && <-result
	}
}

// logHealth logs when members become available, and when none is left. If none is
// healthy and a configured endpoint belongs to another cluster now, the proxy switches
// to that cluster.
func (u *Upstream) logHealth(members []*member) {
	u.mu.Lock()
	defer u.mu.Unlock()
	serving := slices.ContainsFunc(members, func(m *member) bool { return m.is(healthy) })
	if !serving && slices.ContainsFunc(members, func(m *member) bool { return m.configured.Load() && m.is(foreign) }) {
		u.options.Logger.Warn("the endpoints belong to another cluster now", "former", fmt.Sprintf("%x", u.mu.cluster))
		u.mu.cluster = 0
		return
	}
	if u.mu.logged != nil && serving == *u.mu.logged {
		return
	}
	u.mu.logged = &serving
	if serving {
		var names []string
		for _, m := range members {
			if m.is(healthy) {
				names = append(names, m.Address)
			}
		}
		u.options.Logger.Info("connected to members", "endpoints", names)
		return
	}
	u.options.Logger.Warn("no member is available; calls wait for one and then fail", "reason", u.reasonsLocked())
}

// Health returns nil if a member can serve calls, or the reasons why none can.
func (u *Upstream) Health() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if slices.ContainsFunc(u.mu.members, func(m *member) bool { return m.is(healthy) }) {
		return nil
	}
	return errors.New(u.reasonsLocked())
}

// reasons returns why each member is not healthy.
func (u *Upstream) reasons() string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.reasonsLocked()
}

// reasonsLocked is reasons for callers that hold mu.
func (u *Upstream) reasonsLocked() string {
	if len(u.mu.members) == 0 {
		return "there are no endpoints"
	}
	var all []string
	for _, m := range u.mu.members {
		all = append(all, m.Address+": "+m.reason)
	}
	return strings.Join(all, "; ")
}
