package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

// unsupportedMemory is how long a client asks for no admission slots after it has reached a server without them.
const unsupportedMemory = time.Minute

// slots implements kvstore.Slots with the gRPC service Turns.
type slots struct {
	client      heartbeatpb.TurnsClient
	unsupported atomic.Pointer[time.Time] // when a server last lacked the service; may be nil
}

func (s *slots) Acquire(ctx context.Context, timeout time.Duration) (kvstore.Slot, error) {
	if last := s.unsupported.Load(); last != nil && time.Since(*last) < unsupportedMemory {
		return kvstore.Slot{Release: func() {}}, nil
	}
	for {
		slot, err := s.queue(failover.Background(ctx), timeout)
		if err == nil {
			return slot, nil
		}
		slot.Release()
		switch {
		case errors.Is(err, failover.ErrAbandoned): // another member works
		case status.Code(err) == codes.Unimplemented:
			s.unsupported.Store(new(time.Now()))
			return slot, nil
		case failover.Transient(err):
			return slot, err
		default: // the work meets the same rejection, and can explain it
			return slot, nil
		}
	}
}

// queue waits for a slot at one member.
func (s *slots) queue(waiting context.Context, timeout time.Duration) (slot kvstore.Slot, _ error) {
	// The slot outlasts the context of the wait. A deadline cannot be extended, so a timer cancels the call.
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(waiting))
	slot.Release = func() { cancel(nil) }
	defer context.AfterFunc(waiting, func() { cancel(waiting.Err()) })()
	silence := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	defer silence.Stop()

	stream, err := s.client.Take(ctx, new(heartbeatpb.TurnRequest))
	for err == nil {
		var r *heartbeatpb.TurnResponse
		if r, err = stream.Recv(); r.GetGranted() {
			copy(slot.Lineage[:], r.Lineage)
			return slot, nil
		}
		silence.Reset(heartbeatpb.QueuedInterval + timeout)
	}
	if context.Cause(ctx) != context.DeadlineExceeded {
		return slot, err
	}
	// gRPC's text may say why there is no connection.
	text := strings.ReplaceAll(status.Convert(err).Message(), context.Canceled.Error(), context.DeadlineExceeded.Error())
	return slot, status.Error(codes.DeadlineExceeded, text)
}
