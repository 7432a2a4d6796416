package failover

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// repeatTimeout is the time since the first attempt of a write after which it is not repeated.
const repeatTimeout = 10 * time.Second

// write sends a write with an ID and a position, if the cluster supports them. It keeps those of a proxy's client.
func (p *Pool) write(ctx context.Context, r *request) error {
	p.awaitMember(ctx) // before it takes a position, which would age meanwhile
	hasID := slices.ContainsFunc(metadata.ValueFromOutgoingContext(ctx, requestid.Header), func(id string) bool { return id != "" })
	if texts := metadata.ValueFromOutgoingContext(ctx, extension.PositionHeader); len(texts) > 0 {
		lineageID := requestid.ParsePosition(texts[0]).History
		switch {
		case lineageID == 0 || !hasID:
			lineageID = 0
		case lineageID != p.Position(ctx).History:
			return statusOf(fault.AttemptTooOld) // the members may have been replaced by some that ignore IDs
		}
		return p.writeOnce(ctx, lineageID, r)
	}
	for range 2 { // the first position may be outdated
		position := p.Position(ctx)
		if position.History == 0 {
			break
		}
		fields := []string{extension.PositionHeader, position.String()}
		if !hasID {
			fields = append(fields, requestid.Header, requestid.New())
		}
		err := p.writeOnce(metadata.AppendToOutgoingContext(ctx, fields...), position.History, r)
		if !isFault(err, fault.AttemptTooOld) {
			return err
		}
	}
	return p.writeOnce(ctx, 0, r)
}

// writeOnce sends a write, and repeats it if its outcome is uncertain and its endpoint belongs to a lineage (R8).
func (p *Pool) writeOnce(ctx context.Context, lineageID uint64, r *request) error {
	deadline := time.Now().Add(repeatTimeout)
	first, then, err := p.deliver(ctx, attemptSpec{request: r, awaits: aCommit, lineageID: lineageID})
	if isFault(err, fault.AttemptTooOld) {
		p.expirePosition()
	}
	if then != repeatWithID {
		return err
	}

	// From here on, the rejection of an attempt must not reach the caller, which might then send the write with a new ID.
	noteRepetition(ctx)
	uncertain := err
	if err == ErrAbandoned {
		uncertain = statusOf(fault.TimeoutConnectionLost)
	}
	var retry pause.Backoff
	failed, delayMax := first.endpoint, firstRepetitionDelayMax(ctx)
	for ; time.Now().Before(deadline) && retry.Wait(ctx) && p.budget.Wait(ctx, delayMax); delayMax = writeLimit {
		next, ok := p.repetitionOf(ctx, r, lineageID, failed, failed)
		if !ok {
			break
		}
		c, _, err := p.deliver(ctx, next)
		if isOutcome(err) {
			return err
		}
		if !Transient(err) && changesNothing(r.in) {
			return err // the outcome of the other attempts does not matter
		}
		if !Transient(err) || isFault(err, fault.AttemptTooOld) {
			break
		}
		if c.endpoint != nil {
			failed = c.endpoint
		}
	}
	return uncertain
}

// firstRepetitionDelayMax returns how long the budget may delay the first repetition of a write. An application's is charged but not
// delayed, because a caller waits for it. The orderly stop of a member ends all pending writes at once, often more than the budget allows.
func firstRepetitionDelayMax(ctx context.Context) time.Duration {
	if isBackground(ctx) {
		return writeLimit
	}
	return 0
}

// isOutcome reports whether the result of an attempt holds for all attempts with its ID.
func isOutcome(err error) bool {
	return err == nil || isFault(err, requestid.Refusals...) ||
		isFault(err, fault.ResponseGone, fault.UnchangedResponseGone, fault.ResponseLost, fault.RequestIDReused)
}

func isFault(err error, faults ...*fault.Fault) bool {
	text := status.Convert(err).Message()
	return slices.ContainsFunc(faults, func(f *fault.Fault) bool { return f.Text == text })
}

func statusOf(f *fault.Fault) error { return status.Error(codes.Code(f.Code), f.Text) }
