package v3

import (
	"time"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// slotHoldMax is how long a client keeps an admission slot. Slower work continues without one, so that distant or frozen
// clients cannot stop the queue.
const slotHoldMax = time.Second

// slots serves the gRPC service Turns, which grants admission slots.
type slots struct {
	heartbeatpb.UnimplementedTurnsServer
	*server
}

// Take grants a slot for background work; see gate.AdmissionSlots.
func (s slots) Take(_ *heartbeatpb.TurnRequest, stream heartbeatpb.Turns_TakeServer) error {
	ctx := stream.Context()
	granted, leave := s.gate.Slots.Join(s.gate.Clients.Of(ctx))
	defer leave()
	if err := awaitSlot(stream, granted); err != nil {
		return err
	}
	if s.backend.Status().Leader == 0 { // the work could not succeed, and its repetitions would delay the election
		if err := s.backend.Barrier(ctx); err != nil {
			return err
		}
	}
	if err := stream.Send(&heartbeatpb.TurnResponse{Granted: true, Lineage: s.backend.View().Lineage.ID[:]}); err != nil {
		return err
	}
	pause.For(ctx, slotHoldMax)
	return nil
}

// awaitSlot returns once granted is closed. Its responses let the client distinguish a long queue from a frozen member.
func awaitSlot(stream heartbeatpb.Turns_TakeServer, granted <-chan struct{}) error {
	select {
	case <-granted:
		return nil
	default:
	}
	for {
		if err := stream.Send(new(heartbeatpb.TurnResponse)); err != nil {
			return err
		}
		select {
		case <-granted:
			return nil
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-time.After(heartbeatpb.QueuedInterval):
		}
	}
}
