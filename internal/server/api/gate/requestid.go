package gate

import (
	"cmp"
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// RequestIDs gives commands the IDs that their clients have sent.
//
// The state executes a command with an ID unless it has a record of that ID. Records are dropped in order, so a command
// also needs a position: a point in the sequence of records that precedes any record of an earlier attempt. If nothing after
// it was dropped, a missing record proves that the command is new (R6 in docs/decisions/0030-request-ids.md).
//
// Clients that repeat writes automatically send a position. For others, such as curl, the member has to choose one. The
// simple choice is its current position, since the request has only just arrived. But a member that wakes from a freeze
// may catch up before it reads the requests that have waited in its sockets. The client may have repeated such a request
// elsewhere an hour ago, and the current position would make it look new.
//
// So the member uses the position that it had a few steps ago. The steps stop while the process does, so that position
// precedes the freeze for as long as the member needs to read its sockets.
type RequestIDs struct {
	backend Backend                       // immutable
	past    atomic.Pointer[recordsSample] // nil until the member has recovered

	shortLifetime atomic.Int64 // a time.Duration; 0 while records reach their retention
}

// recordsSample holds the bounds that the records of requests had at a time.
type recordsSample struct {
	start, end uint64
	at         time.Time
}

const (
	// The oldest of the samples is two to three seconds of running time old. A member that wakes up reads its sockets
	// sooner, and only the busiest cluster drops a record sooner, which would reject writes that are not late.
	sampleSteps    = 3
	sampleInterval = time.Second

	// pastAgeMax is the age of that sample from which a request may have waited while its client has repeated it
	// elsewhere. It exceeds the usual age by one request timeout.
	pastAgeMax = 10 * time.Second
)

// Run samples the position until ctx ends.
func (r *RequestIDs) Run(ctx context.Context) {
	var samples []*recordsSample
	var ages recordAges
	for active := true; active; active = pause.For(ctx, sampleInterval) {
		if r.backend.Status().Recovery == nil {
			samples = append(samples[max(0, len(samples)+1-sampleSteps):], r.sample())
			r.past.Store(samples[0])
			r.shortLifetime.Store(int64(ages.observe(state.RequestsOf(r.backend.View()), time.Now())))
		}
	}
}

// Lifetime returns how long the record of a request lasts at the recent rate of writes.
func (r *RequestIDs) Lifetime() time.Duration {
	return cmp.Or(time.Duration(r.shortLifetime.Load()), requestid.Retention)
}

// recordAges holds the samples that tell how old the oldest record is, oldest first. Records carry no time.
type recordAges []recordsSample

// observe adds a sample, and returns the age of the oldest record if it is about to be displaced early, and otherwise 0.
// Records that precede the first sample have an unknown age, which counts as the retention.
func (a *recordAges) observe(records state.Requests, now time.Time) time.Duration {
	all := append(*a, recordsSample{records.Start, records.End.Offset, now})
	for len(all) > 1 && (all[1].end <= records.Start || now.Sub(all[0].at) > requestid.Retention) {
		all = all[1:]
	}
	*a = all
	if before := all[0]; records.Full() && before.end <= records.Start {
		return now.Sub(before.at)
	}
	return 0
}

// reportHonored tells the client of a call that the cluster has a record of the ID that it has chosen.
func (r *RequestIDs) reportHonored(ctx context.Context, repeated bool) {
	if id, _ := rpc.Header(ctx, requestid.Header); !requestid.Chosen(id) {
		return
	}
	result := requestid.Executed
	if repeated {
		result = requestid.Repeated
	}
	scope := strconv.FormatUint(state.RequestsOf(r.backend.View()).End.History, 16)
	_ = grpc.SetHeader(ctx, metadata.Pairs(extension.ResultHeader, result, extension.ScopeHeader, scope)) // the client may have left
}

func (r *RequestIDs) sample() *recordsSample {
	now := time.Now()
	records := state.RequestsOf(r.backend.View())
	return &recordsSample{records.Start, records.End.Offset, now}
}

// identify sets the ID of a write that has its principal, if the client has sent one.
func (r *RequestIDs) identify(ctx context.Context, w *Write) error {
	if w.sent == nil || !w.command.Kind.TakesID() {
		return nil
	}
	id, _ := rpc.Header(ctx, requestid.Header)
	if id == "" {
		return nil
	}
	past := r.past.Load()
	if past == nil {
		past = r.sample()
	}
	since := requestid.Position{Offset: past.end}
	text, hasPosition := rpc.Header(ctx, extension.PositionHeader)
	if hasPosition {
		if since = requestid.ParsePosition(text); since.History == 0 {
			return fault.InvalidPosition
		}
	}
	// Unless the client has chosen the position, the record of an earlier attempt may precede it.
	if w.began.Sub(past.at) > pastAgeMax {
		since.Offset = min(since.Offset, past.start)
	}
	if w.isPrelude {
		id += preludeIDSuffix
	} else if w.isPart {
		id = requestid.OfPart(id, w.index)
	}
	w.command.Identify(id, w.sent, since)
	return nil
}

// admitRepetition reports whether a write that lacks space or quota repeats one that was applied, and so needs neither.
func (ws *Writes) admitRepetition(ctx context.Context, w *Write) bool {
	if id, _ := rpc.Header(ctx, requestid.Header); id == "" || w.size > ws.requestBytesMax {
		return false
	}
	if !ws.auth.CatchUp(ctx) || ws.permit(ctx, w) != nil || ws.ids.identify(ctx, w) != nil {
		return false
	}
	w.command.ID.Since.Offset = 0 // if the record is dropped meanwhile, the command is refused
	w.full = false
	return state.RequestsOf(ws.backend.View()).Has(w.command.ID)
}
