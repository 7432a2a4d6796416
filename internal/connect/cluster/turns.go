package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
)

// unsupportedMemory is how long a client asks for no turns after it has reached a server without them.
const unsupportedMemory = time.Minute

// turns implements coord.Turns.
type turns struct {
	client      heartbeatpb.TurnsClient
	unsupported atomic.Pointer[time.Time] // when a server last lacked the service; may be nil
}

func (t *turns) Take(ctx context.Context, timeout time.Duration) (coord.Turn, error) {
	if last := t.unsupported.Load(); last != nil && time.Since(*last) < unsupportedMemory {
		return coord.Turn{End: func() {}}, nil
	}
	for {
		turn, err := t.queue(failover.Background(ctx), timeout)
		if err == nil {
			return turn, nil
		}
		turn.End()
		switch {
		case errors.Is(err, failover.ErrAbandoned): // another member works
		case status.Code(err) == codes.Unimplemented:
			t.unsupported.Store(new(time.Now()))
			return turn, nil
		case failover.Transient(err):
			return turn, err
		default: // the work meets the same rejection, and can explain it
			return turn, nil
		}
	}
}

// queue waits for a turn at one member.
func (t *turns) queue(waiting context.Context, timeout time.Duration) (turn coord.Turn, _ error) {
	// The turn outlasts the context of the wait. A deadline cannot be extended, so a timer cancels the call.
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(waiting))
	turn.End = func() { cancel(nil) }
	defer context.AfterFunc(waiting, func() { cancel(waiting.Err()) })()
	silence := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	defer silence.Stop()

	stream, err := t.client.Take(ctx, new(heartbeatpb.TurnRequest))
	for err == nil {
		var r *heartbeatpb.TurnResponse
		if r, err = stream.Recv(); r.GetGranted() {
			copy(turn.Lineage[:], r.Lineage)
			return turn, nil
		}
		silence.Reset(heartbeatpb.QueuedInterval + timeout)
	}
	if context.Cause(ctx) != context.DeadlineExceeded {
		return turn, err
	}
	// gRPC's text may say why there is no connection.
	text := strings.ReplaceAll(status.Convert(err).Message(), context.Canceled.Error(), context.DeadlineExceeded.Error())
	return turn, status.Error(codes.DeadlineExceeded, text)
}
