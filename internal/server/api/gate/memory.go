package gate

import (
	"context"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// Memory admits the requests that need memory in proportion to the stored data: transactions and deletions that return
// pairs, deletions of many keys, lists of leases, and ranges that cannot be sent in pieces. It estimates that memory
// first. It rejects a request that exceeds --max-request-memory, or whose response exceeds the client's responselimit.
// It delays one that does not fit into Options.BudgetBytes beside those in progress, so a request that exceeds the
// budget runs alone.
//
// The end of a lease cannot be rejected, so Writes limits the keys that are attached to one.
type Memory struct {
	// Immutable.
	limiter     *Limiter
	requestMax  int64 // the bytes that one request may need
	budgetBytes int64
	budget      *semaphore.Weighted
}

func newMemory(o Options, limiter *Limiter) *Memory {
	return &Memory{
		limiter: limiter, requestMax: o.Requests.MemoryBytes,
		budgetBytes: o.BudgetBytes, budget: semaphore.NewWeighted(o.BudgetBytes),
	}
}

const (
	// unbudgetedBytes is the memory that a request may take without waiting for the budget.
	unbudgetedBytes = 1 << 20

	// A request may do scanWorkMin of work (see state.Footprint), or scanPasses for each stored key.
	scanWorkMin = 10_000_000
	scanPasses  = 4
)

// ResponseLimit returns the memory that the client of a call has for one response.
func ResponseLimit(ctx context.Context) responselimit.Limit {
	text, ok := rpc.Header(ctx, extension.ResponseMemoryHeader)
	if !ok {
		return responselimit.None
	}
	return responselimit.Parse(text)
}

// memoryOf returns the memory that a request needs in view, or an error if its work is too much, or if
// its response exceeds limit.
func (m *Memory) memoryOf(view *state.View, request any, limit responselimit.Limit) (int64, error) {
	stored := view.KeyCount(state.Span{End: []byte{0}})
	most := state.Footprint{Memory: m.requestMax, Work: max(scanWorkMin, scanPasses*int64(stored))}
	f := view.Footprint(request, most)
	if _, txn := request.(*pb.TxnRequest); txn && f.Work > most.Work {
		return 0, m.limiter.reject(transactionCost)
	}
	if !limit.Allows(f.Pairs, f.Bytes) {
		return 0, m.limiter.reject(requestMemory)
	}
	return f.Memory, nil
}

// reserve waits until some memory is available. The caller calls done when it has released it.
func (m *Memory) reserve(ctx context.Context, bytes int64) (done func(), err error) {
	if bytes <= unbudgetedBytes {
		return func() {}, nil
	}
	bytes = min(bytes, m.budgetBytes)
	if err := m.budget.Acquire(ctx, bytes); err != nil {
		return nil, err
	}
	return func() { m.budget.Release(bytes) }, nil
}

// Reserve waits for the memory that a request needs if its response is built as a whole. The caller
// calls done after that.
func (m *Memory) Reserve(ctx context.Context, view *state.View, request any) (done func(), err error) {
	bytes, err := m.memoryOf(view, request, ResponseLimit(ctx))
	if err != nil {
		return nil, err
	}
	if err := m.FitsBytes(bytes); err != nil {
		return nil, err
	}
	return m.reserve(ctx, bytes)
}

// Fits returns the error of Reserve for a request that is too large, but reserves nothing.
func (m *Memory) Fits(view *state.View, request any) error {
	bytes, err := m.memoryOf(view, request, responselimit.None)
	if err != nil {
		return err
	}
	return m.FitsBytes(bytes)
}

// FitsBytes is Fits for a request whose memory is known.
func (m *Memory) FitsBytes(bytes int64) error {
	if bytes > m.requestMax {
		return m.limiter.reject(requestMemory)
	}
	return nil
}

// TextLimit is the limit for responses that are converted to JSON, which takes more memory.
func (m *Memory) TextLimit() responselimit.Limit {
	return responselimit.Limit(m.requestMax / 4 * 3)
}

// TextBytes returns an upper bound of the size of s in a JSON string. Binary data takes up to six
// times its length.
func TextBytes(s string) int {
	const escaped = len(`\u0000`)
	size := len(s)
	for _, r := range s {
		switch {
		case r == '"' || r == '\\' || r == '\n' || r == '\r' || r == '\t':
			size++
		case r < ' ' || r == '<' || r == '>' || r == '&' || r == utf8.RuneError || r == '\u2028' || r == '\u2029':
			size += escaped - 1
		}
	}
	return size
}
