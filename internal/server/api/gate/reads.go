package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Reads provides the views that requests read, and limits how many large reads run at the same time.
type Reads struct {
	// Immutable.
	backend Backend
	limiter *Limiter
	auth    *Auth
	clients *Clients
	memory  *Memory

	batches rpc.Batcher[state.Outcome]
	large   chan struct{} // holds a value for each large read in progress
	text    chan struct{} // holds a value for each large response that is being converted to text

	ranges       *metric.Counter
	rangeSeconds timer
	largeReads   *metric.Gauge
}

func newReads(o Options, gate *Gate) *Reads {
	seconds := o.Metrics.Histograms("etcd_server_range_duration_seconds", "Time to assemble the response to a range request.", metric.Doubling(0.0001, 20), "success")
	rs := &Reads{
		backend: gate.backend, limiter: gate.Limiter, auth: gate.Auth, clients: gate.Clients, memory: gate.Memory,
		large:        make(chan struct{}, o.Requests.MaxLargeReads),
		text:         make(chan struct{}, 1),
		ranges:       o.Metrics.Counter("etcd_mvcc_range_total", "Range requests served by this member."),
		rangeSeconds: newTimer(seconds),
		largeReads:   o.Metrics.Gauge("kvorum_large_reads", "Large reads that are running or queued."),
	}
	rs.batches.Start = gate.backend.BarrierAll
	return rs
}

// Ranges returns how many ranges were answered here.
func (rs *Reads) Ranges() uint64 { return rs.ranges.Value() }

// View returns the state to read from: the present one, or, if linear, one that
// includes all that was committed before the call.
func (rs *Reads) View(ctx context.Context, linear bool) (*state.View, error) {
	if !linear {
		return rs.backend.View(), nil
	}
	return rs.viewAfter(ctx, rs.backend.Barrier(ctx))
}

func (rs *Reads) viewAfter(ctx context.Context, err error) (*state.View, error) {
	switch {
	case err == nil:
		return rs.backend.View(), nil
	case ctx.Err() != nil:
		return nil, ctx.Err() // a canceled read has no effects, so the fault's text has nothing to add
	}
	return nil, rs.limiter.fromBackend(err)
}

// Enqueue does what View does if linear, without blocking: call waits in a
// batch. Its Responder then gets the view from ViewFor.
func (rs *Reads) Enqueue(call Call, request []byte) {
	b := rs.batches.Open(call.Context)
	call.Request = append(b.Space(len(request)), request...)
	b.Add(call, call.Request)
}

// ViewFor returns the view for a call of Enqueue.
func (rs *Reads) ViewFor(call *Call) (*state.View, error) {
	return rs.viewAfter(call.Context, call.Err)
}

// Range reads r from view if the client may read all of its keys. Only a few large
// ranges are read at the same time.
func (rs *Reads) Range(ctx context.Context, view *state.View, r *pb.RangeRequest) (state.Answer, error) {
	large := LargeRead{Reads: rs, Context: ctx}
	defer large.End()
	response, _, err := large.Range(view, r, false)
	return response, err
}

// largeResponseBytes is the size beyond which a response makes its range a large read.
const largeResponseBytes = 1 << 20

// piecesMin is the size beyond which a response is encoded piece by piece, while the client reads it.
const piecesMin = 256 << 10

// LargeRead is a read that may turn out to be large. Few large reads run at the same
// time.
type LargeRead struct {
	Reads   *Reads
	Context context.Context
	done    func()
	scanner *Client // the client whose window for scans this read occupies, or nil
	release func()  // releases the memory reserved for a range; nil if there is none
}

// Scan waits until the client may read many keys. It must be called before Start.
func (l *LargeRead) Scan() error {
	c := l.Reads.clients.Of(l.Context)
	err := c.await(l.Context, scanning, 1)
	if err == nil {
		l.scanner = c
	}
	return err
}

// endScan removes the read from the window for scans, if it is there.
func (l *LargeRead) endScan() {
	if l.scanner != nil {
		l.scanner.release(scanning, 1)
		l.scanner = nil
	}
}

// Start waits until a large read may run. Further calls return at once.
func (l *LargeRead) Start() (err error) {
	if l.done == nil {
		l.endScan() // the client's smaller reads must not wait for a slot too
		l.done, err = l.Reads.StartRead(l.Context, true)
	}
	return err
}

// admit is Start for a range, and also waits for its memory. A response in pieces takes only what sorting by
// value loads, but may exceed the client's limit.
func (l *LargeRead) admit(view *state.View, r *pb.RangeRequest, inPieces bool) (err error) {
	if err = l.Start(); err != nil || l.release != nil {
		return err
	}
	if !inPieces {
		l.release, err = l.Reads.memory.Reserve(l.Context, view, r)
		return err
	}
	if limit := ResponseLimit(l.Context); limit != responselimit.None {
		if _, err := l.Reads.memory.memoryOf(view, r, limit); err != nil {
			return err
		}
	}
	sorted := view.SortedBytes(r)
	if err := l.Reads.memory.FitsBytes(sorted); err != nil {
		return err
	}
	l.release, err = l.Reads.memory.reserve(l.Context, sorted)
	return err
}

// Range reads r from view if the client may read all of its keys. If the caller takes pieces, a large
// response comes as Pieces, which are read after End. Otherwise it has to be encoded before End: many
// that are encoded at the same time would take much more memory.
func (l *LargeRead) Range(view *state.View, r *pb.RangeRequest, inPieces bool) (response state.Answer, pieces *state.Pieces, err error) {
	rs, start := l.Reads, time.Now()
	if !view.Unrestricted() {
		_, access, err := rs.auth.identify(l.Context, view, start)
		if err == nil {
			err = access.Read(r.Key, r.RangeEnd)
		}
		if err != nil {
			return response, nil, err
		}
	}
	if view.VisitsMore(r, scanKeys) && !view.VisitsMore(r, state.LargeKeys) {
		if err := l.Scan(); err != nil {
			return response, nil, err
		}
	}
	admit := func() error { return l.admit(view, r, inPieces) }
	switch {
	case len(r.RangeEnd) == 0:
		response, err = view.Range(r)
	case inPieces:
		response, pieces, err = view.RangeInPieces(r, admit, simhook.Apply(simhook.RangeWhole, int64(piecesMin)))
		if pieces != nil {
			simhook.RangeWhole.Reach()
		}
	default:
		if response, err = view.AdmittedRange(r, admit); err == nil && state.AnswerBytes(response) > largeResponseBytes {
			err = l.Start()
		}
	}
	rs.ranges.Inc()
	rs.rangeSeconds.observe(start, err)
	return response, pieces, err
}

// End ends the read.
func (l *LargeRead) End() {
	if l.release != nil {
		l.release()
	}
	l.endScan()
	if l.done != nil {
		l.done()
	}
}

// StartRead waits until a read may run; only large ones wait. The caller calls done
// after the read.
func (rs *Reads) StartRead(ctx context.Context, large bool) (done func(), err error) {
	return rs.start(ctx, large, largeRead, rs.large)
}

// StartText waits until a response may be converted to text, which takes several times
// the memory of the response. Large ones are converted one after the other. The caller
// calls done after the conversion.
func (rs *Reads) StartText(ctx context.Context, large bool) (done func(), err error) {
	return rs.start(ctx, large, largeText, rs.text)
}

// start waits for room in the client's window, and then for one of the slots that all clients share.
func (rs *Reads) start(ctx context.Context, large bool, r resource, slots chan struct{}) (done func(), err error) {
	if !large {
		return func() {}, nil
	}
	c, reads := rs.clients.Of(ctx), rs.largeReads
	c.Competes(time.Now())
	reads.Add(1)
	if err := c.await(ctx, r, 1); err != nil {
		reads.Add(-1)
		return nil, err
	}
	leave := func() { c.release(r, 1); reads.Add(-1) }
	select {
	case slots <- struct{}{}:
		return func() { <-slots; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}
