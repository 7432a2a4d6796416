package upstream

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Invoke calls a healthy member. It waits up to ConnectTimeout for a
// connection.
func (u *Upstream) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	if err := u.waitReady(ctx); err != nil {
		return err
	}
	return u.conn.Invoke(ctx, method, args, reply, opts...)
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
	for _, m := range u.Members() {
		if m.Healthy && !ask(failover.Pin(ctx, m.Endpoint)) {
			return
		}
	}
}

// OnMember returns a context whose calls go to the member with this ID, if that
// is known and healthy.
func (u *Upstream) OnMember(ctx context.Context, id uint64) (_ context.Context, ok bool) {
	for _, m := range u.Members() {
		if m.Healthy && m.ID == id {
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

func (u healthyStreams) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, err := u.pool.AwaitHealthy(ctx)
	if err != nil {
		return nil, err
	}
	return u.Upstream.NewStream(ctx, desc, method, opts...)
}
