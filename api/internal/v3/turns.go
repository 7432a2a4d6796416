package v3

import (
	"time"

	"github.com/kvorum/kvorum/internal/base/pause"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
)

// turnMax is how long a turn keeps its seat. Slower work continues without one, so that distant or frozen clients cannot stop
// the queue.
const turnMax = time.Second

type turns struct {
	heartbeatpb.UnimplementedTurnsServer
	*server
}

// Take grants a turn for background work; see gate.Seats.
func (s turns) Take(_ *heartbeatpb.TurnRequest, stream heartbeatpb.Turns_TakeServer) error {
	ctx := stream.Context()
	seated, leave := s.gate.Seats.Join(s.gate.Clients.Of(ctx))
	defer leave()
	if err := awaitSeat(stream, seated); err != nil {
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
	pause.For(ctx, turnMax)
	return nil
}

// awaitSeat returns once seated is closed. Its responses let the client distinguish a long queue from a frozen member.
func awaitSeat(stream heartbeatpb.Turns_TakeServer, seated <-chan struct{}) error {
	select {
	case <-seated:
		return nil
	default:
	}
	for {
		if err := stream.Send(new(heartbeatpb.TurnResponse)); err != nil {
			return err
		}
		select {
		case <-seated:
			return nil
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-time.After(heartbeatpb.QueuedInterval):
		}
	}
}
