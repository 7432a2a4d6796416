package upstream

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// Invoke calls a healthy member. It waits up to ConnectTimeout for a
// connection.
func (u *Upstream) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if err := u.waitReady(ctx); err != nil {
		return err
	}
	var retry failover.Backoff
	for began, tried := time.Now(), 1; ; tried++ {
		err := u.conn.Invoke(ctx, method, args, reply, opts...)
		if status.Code(err) != codes.Unavailable || !failover.Repeatable(method, args) {
			return err
		}
		if tried == attemptsMax || time.Since(began) > retryTimeout || !retry.Wait(ctx) {
			return err
		}
	}
}

// Position returns the position for the IDs of writes. It waits only briefly, so that the proxy passes its clients'
// probes while members are silent.
func (u *Upstream) Position(ctx context.Context) requestid.Position {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return u.pool.Position(ctx)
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
		if m.is(healthy) && !ask(failover.Pin(ctx, m.Endpoint)) {
			return
		}
	}
}

// OnMember returns a context whose calls go to the member with this ID, if that
// is known and healthy.
func (u *Upstream) OnMember(ctx context.Context, id uint64) (_ context.Context, ok bool) {
	for _, m := range u.all() {
		if m.is(healthy) && u.memberID(m) == id {
			return failover.Pin(ctx, m.Endpoint), true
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
			return failover.ErrUnavailable
		}
		if !u.conn.WaitForStateChange(waiting, state) {
			if ctx.Err() != nil {
				return status.FromContextError(ctx.Err()).Err()
			}
			return failover.ErrUnavailable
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
		changed := u.mu.changed.Next()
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
	stream, err := u.Upstream.NewStream(ctx, desc, method, opts...)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	chosen := failover.EndpointOf(stream)
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.IndexFunc(u.mu.members, func(m *member) bool { return m.Endpoint == chosen })
	if i < 0 { // its address was removed meanwhile
		cancel(errUnhealthy)
		return stream, nil
	}
	stop := context.AfterFunc(u.mu.members[i].ctx, func() { cancel(errUnhealthy) })
	context.AfterFunc(ctx, func() { stop() })
	return stream, nil
}
