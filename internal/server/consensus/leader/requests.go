package leader

import (
	"context"
	"encoding/binary"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Requests drops the records of request IDs after requestid.Retention. A new leader counts from the start of its term.
type Requests struct {
	View    func() *state.View
	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

// retentionSteps is the number of intervals into which the retention is divided.
const retentionSteps = 20

// Run is the task that drops the records.
func (r Requests) Run(ctx context.Context, term state.Term) error {
	var ends [retentionSteps]uint64 // ring buffer: the end offset of the request records at each recent step
	for step := 0; ; step = (step + 1) % retentionSteps {
		records, expired := state.RequestsOf(r.View()), ends[step]
		ends[step] = records.End.Offset
		if expired > records.Start {
			c := state.Command{Kind: state.ExpireRequests, Term: term, Encoded: binary.BigEndian.AppendUint64(nil, expired)}
			if err := r.Propose(ctx, c); err != nil && ctx.Err() == nil {
				r.Log.Debug("could not drop the records of old request IDs", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(requestid.Retention / retentionSteps):
		}
	}
}
