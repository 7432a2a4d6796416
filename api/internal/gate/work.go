package gate

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/responselimit"
	"github.com/kvorum/kvorum/state"
)

// Some small writes are expensive to apply: a transaction may compare all keys, a put
// may write a large value again without sending it, and a v2 write may create many
// directories with long names. A limit for each of them is not enough, since the log
// accepts thousands of small commands at once. Therefore the work of all expensive
// writes in progress is limited to workMax, and further ones wait here.

const (
	// workMax is how many keys the writes in progress may look at.
	workMax = 2 * state.TxnKeysMax

	// workBytes is how many bytes that are written without being sent count as one
	// key.
	workBytes = 512
)

// Costly reports whether a write may be expensive, and so may have to wait.
func Costly(request any) bool {
	if r, ok := request.(*pb.PutRequest); ok {
		return r.IgnoreValue
	}
	return !state.SmallFootprint(request)
}

// workOf returns the work of a request, or an error if it is too much.
func (g *Gate) workOf(req proto.Message) (int64, error) {
	switch r := req.(type) {
	case *pb.PutRequest:
		if r.IgnoreValue {
			return g.rewriteWork(), nil
		}
	case *pb.TxnRequest:
		cost, err := g.backend.View().TxnCost(r)
		if err != nil {
			return 0, g.limited("transaction-cost", fault.TxnTooCostly)
		}
		return int64(cost.Keys) + int64(cost.Rewrites)*g.rewriteWork(), nil
	}
	return 0, nil
}

// rewriteWork is the work of writing a stored value again, which an earlier write in
// progress may make as large as a request can be.
func (g *Gate) rewriteWork() int64 { return 1 + int64(g.options.RequestBytesMax)/workBytes }

// weightOf returns the share of its client's window that a write of size bytes takes.
func weightOf(request any, size int) int64 {
	operations := 1
	if r, ok := request.(*pb.TxnRequest); ok {
		operations = max(1, len(r.Success), len(r.Failure))
	}
	return int64(size + operations*operationWeight)
}

// MayWrite reports whether a write of size bytes has its turn at now. If not, it has to use Propose.
func (c *Client) MayWrite(request any, size int, now time.Time) bool {
	return c.hasTurn(writing, weightOf(request, size), now)
}

// takesTurns reports whether commands of a kind wait for their client's turn. Those that
// administer the cluster never do.
func takesTurns(kind state.Kind) bool {
	switch kind {
	case state.Put, state.DeleteRange, state.Txn, state.Tree, state.LeaseGrant, state.LeaseRevoke:
		return true
	}
	return false
}

// awaitWrite waits for the turn of a write, within the request timeout, and reports whether it had
// to. Unless there is an error, the caller releases the weight when the write has ended.
func (g *Gate) awaitWrite(ctx context.Context, c *Client, weight int64) (waited bool, err error) {
	now := time.Now()
	c.Competes(now)
	if c.hasTurn(writing, weight, now) {
		c.take(writing, weight)
		return false, nil
	}
	limited, cancel := g.Limited(ctx)
	defer cancel()
	if err = c.await(limited, writing, weight); err != nil && ctx.Err() == nil {
		err = fault.Timeout
	}
	return true, err
}

// startWork waits until a write with some work may start. The caller calls done when
// the write has ended.
func (g *Gate) startWork(ctx context.Context, work int64) (done func(), err error) {
	work = min(work, workMax)
	if !g.work.TryAcquire(work) {
		limited, cancel := g.Limited(ctx)
		defer cancel()
		if err := g.work.Acquire(limited, work); err != nil {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return nil, g.limited("transaction-cost", fault.TooManyRequests)
		}
	}
	return func() { g.work.Release(work) }, nil
}

// largeResponseBytes is the size beyond which a response makes its range a large read.
const largeResponseBytes = 1 << 20

// piecesMin is the size beyond which a response is encoded piece by piece, while the client reads it.
const piecesMin = 256 << 10

// LargeRead is a read that may turn out to be large. Few large reads run at the same
// time.
type LargeRead struct {
	Gate    *Gate
	Context context.Context
	done    func()
	scanner *Client // has a turn for scanning; nil: none
	release func()  // the memory of a range; nil: none is reserved
}

// Scan waits until the client may read many keys. It must be called before Start.
func (l *LargeRead) Scan() error {
	c := l.Gate.Client(l.Context)
	err := c.await(l.Context, scanning, 1)
	if err == nil {
		l.scanner = c
	}
	return err
}

// endScan ends the turn for scanning, if the read has one.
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
		l.done, err = l.Gate.StartRead(l.Context, true)
	}
	return err
}

// admit is Start for a range, and also waits for its memory. A response in pieces takes none here, but
// may exceed the client's limit.
func (l *LargeRead) admit(view *state.View, r *pb.RangeRequest, inPieces bool) (err error) {
	if err = l.Start(); err != nil || l.release != nil {
		return err
	}
	if !inPieces {
		l.release, err = l.Gate.Reserve(l.Context, view, r)
		return err
	}
	if limit := responselimit.Of(l.Context); limit != responselimit.None {
		if _, err := l.Gate.memoryOf(view, r, limit); err != nil {
			return err
		}
	}
	l.release, err = l.Gate.reserve(l.Context, view.SortedBytes(r))
	return err
}

// Range reads r from view if the client may read all of its keys. If the caller takes pieces, a large
// answer comes as Pieces, which are read after End. Otherwise it has to be encoded before End: many that
// are encoded at the same time would take much more memory.
func (l *LargeRead) Range(view *state.View, r *pb.RangeRequest, inPieces bool) (response state.Answer, pieces *state.Pieces, err error) {
	g, start := l.Gate, time.Now()
	if !view.Unrestricted() {
		_, access, err := g.identify(l.Context, view, start)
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
		response, pieces, err = view.RangeInPieces(r, admit, piecesMin)
	default:
		if response, err = view.AdmittedRange(r, admit); err == nil && state.AnswerBytes(response) > largeResponseBytes {
			err = l.Start()
		}
	}
	g.metrics.ranges.Inc()
	g.ranges.observe(start, err)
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
func (g *Gate) StartRead(ctx context.Context, large bool) (done func(), err error) {
	return g.start(ctx, large, largeRead, g.large)
}

// StartText waits until a response may be converted to text, which takes several times
// the memory of the response. Large ones are converted one after the other. The caller
// calls done after the conversion.
func (g *Gate) StartText(ctx context.Context, large bool) (done func(), err error) {
	return g.start(ctx, large, largeText, g.text)
}

// start waits for the client's turn, and then for one of the slots that all clients share.
func (g *Gate) start(ctx context.Context, large bool, r resource, slots chan struct{}) (done func(), err error) {
	if !large {
		return func() {}, nil
	}
	c, reads := g.Client(ctx), g.metrics.largeReads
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
