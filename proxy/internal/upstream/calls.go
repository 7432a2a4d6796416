package upstream

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/rpc"
)

// readOnly lists methods that may be repeated on another member (U1).
var readOnly = map[string]bool{
	pb.KV_Range_FullMethodName:              true,
	pb.Lease_LeaseTimeToLive_FullMethodName: true,
	pb.Lease_LeaseLeases_FullMethodName:     true,
	pb.Cluster_MemberList_FullMethodName:    true,
	pb.Maintenance_Status_FullMethodName:    true,
	pb.Maintenance_HashKV_FullMethodName:    true,
}

// Invoke calls a healthy member. It waits up to ConnectTimeout for a
// connection.
func (u *Upstream) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if err := u.waitReady(ctx); err != nil {
		return err
	}
	began, rest := time.Now(), retryDelay
	for tried := 1; ; tried++ {
		err := u.invokeServing(ctx, method, args, reply, opts...)
		if status.Code(err) != codes.Unavailable || !readOnly[method] || tried == attemptsMax || time.Since(began) > retryTimeout {
			return err
		}
		select {
		case <-time.After(rest):
			rest *= retryDelayFactor
		case <-ctx.Done():
			return err
		}
	}
}

// invokeServing calls one healthy member after the other while they hand the call back (U1). A member may have been cut
// off since its last check. The last one is asked to keep the call, so that it waits for an election.
func (u *Upstream) invokeServing(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	chosen, pinned := ctx.Value(routeKey{}).(*route)
	if !pinned {
		chosen = new(route)
		ctx = context.WithValue(ctx, routeKey{}, chosen)
	}
	for {
		others := !pinned && u.hasChoice(chosen)
		attempt := metadata.AppendToOutgoingContext(ctx, rpc.HandBack, strconv.FormatBool(others))
		chosen.member.Store(nil)
		err := u.conn.Invoke(attempt, method, args, reply, opts...)
		m := chosen.member.Load()
		if !others || m == nil || !errors.Is(err, ErrUnavailable) || slices.Contains(chosen.avoid, m) {
			return err
		}
		chosen.avoid = append(chosen.avoid, m)
	}
}

// hasChoice reports whether a call can still go to more than one healthy member.
func (u *Upstream) hasChoice(r *route) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	n := 0
	for _, m := range u.mu.members {
		if r.prefers(m) {
			n++
		}
	}
	return n > 1
}

// NewStream opens a stream to a healthy member. It waits like Invoke.
func (u *Upstream) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if err := u.waitReady(ctx); err != nil {
		return nil, err
	}
	return u.conn.NewStream(ctx, desc, method, opts...)
}

// EachHealthy calls ask for each healthy member, with a context whose calls go
// to that member, until ask returns false.
func (u *Upstream) EachHealthy(ctx context.Context, ask func(context.Context) bool) {
	for _, m := range u.all() {
		if m.is(healthy) && !ask(onMember(ctx, m)) {
			return
		}
	}
}

// OnMember returns a context whose calls go to the member with this ID, if that
// is known and healthy.
func (u *Upstream) OnMember(ctx context.Context, id uint64) (_ context.Context, ok bool) {
	for _, m := range u.all() {
		if m.is(healthy) && u.memberID(m) == id {
			return onMember(ctx, m), true
		}
	}
	return ctx, false
}

// waitReady waits until a member is connected.
func (u *Upstream) waitReady(ctx context.Context) error {
	state := u.conn.GetState()
	if state == connectivity.Ready {
		return nil
	}
	waiting, cancel := context.WithTimeout(ctx, u.options.ConnectTimeout)
	defer cancel()
	for ; state != connectivity.Ready; state = u.conn.GetState() {
		if state == connectivity.Shutdown {
			return ErrUnavailable
		}
		if !u.conn.WaitForStateChange(waiting, state) {
			if ctx.Err() != nil {
				return status.FromContextError(ctx.Err()).Err()
			}
			return ErrUnavailable
		}
	}
	return nil
}

// HealthyStreams returns a connection whose streams go to a healthy member and
// end when it becomes unhealthy. NewStream waits for such a member until its
// context ends. The context of a stream must be canceled when the stream is no
// longer used.
func (u *Upstream) HealthyStreams() grpc.ClientConnInterface { return healthyStreams{u} }

type healthyStreams struct{ *Upstream }

var errUnhealthy = errors.New("the member became unhealthy")

func (u healthyStreams) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	for {
		u.mu.Lock()
		changed := u.mu.changed
		serving := slices.ContainsFunc(u.mu.members, func(m *member) bool { return m.is(healthy) })
		u.mu.Unlock()
		if serving {
			return u.open(ctx, desc, method, opts...)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

func (u healthyStreams) open(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	chosen := new(route)
	stream, err := u.Upstream.NewStream(context.WithValue(ctx, routeKey{}, chosen), desc, method, opts...)
	m := chosen.member.Load()
	if err != nil {
		cancel(nil)
		return nil, err
	}
	u.mu.Lock()
	healthy := m.ctx
	u.mu.Unlock()
	stop := context.AfterFunc(healthy, func() { cancel(errUnhealthy) })
	context.AfterFunc(ctx, func() { stop() })
	return stream, nil
}
