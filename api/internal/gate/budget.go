package gate

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/state"
)

// Some requests need memory in proportion to the stored data: transactions and deletions that
// return pairs, deletions of many keys, and ranges that cannot be sent in pieces. The gate estimates
// that memory first. It rejects a request that exceeds Options.MemoryBytes, and delays one that
// does not fit beside those in progress.

const (
	// unbudgetedBytes is the memory that a request may take without waiting for the budget.
	unbudgetedBytes = 1 << 20

	// A request may do scanWorkMin of work (see state.Footprint), or scanPasses for each stored key.
	scanWorkMin = 10_000_000
	scanPasses  = 4

	// textCopies is how many times its encoded size a response takes while it is converted to JSON.
	textCopies = 6
)

// memoryOf returns the memory that a request needs in view, or an error if its work is too much.
func (g *Gate) memoryOf(view *state.View, request any) (int64, error) {
	stored := view.KeyCount(state.Span{End: []byte{0}})
	most := state.Footprint{Memory: g.options.MemoryBytes, Work: max(scanWorkMin, scanPasses*int64(stored))}
	f := view.Footprint(request, most)
	if _, txn := request.(*pb.TxnRequest); txn && f.Work > most.Work {
		return 0, g.limited("transaction-cost", fault.TxnTooCostly)
	}
	return f.Memory, nil
}

// reserve waits until some memory is available. The caller calls done when it has released it.
func (g *Gate) reserve(ctx context.Context, bytes int64) (done func(), err error) {
	switch {
	case bytes <= unbudgetedBytes:
		return func() {}, nil
	case bytes > g.options.MemoryBytes:
		return nil, g.limited("request-memory", fault.TooMuchMemory)
	}
	if err := g.memory.Acquire(ctx, bytes); err != nil {
		return nil, err
	}
	return func() { g.memory.Release(bytes) }, nil
}

// Reserve waits for the memory that a range, deletion or transaction needs if its response is built
// as a whole. The caller calls done after that.
func (g *Gate) Reserve(ctx context.Context, view *state.View, request any) (done func(), err error) {
	bytes, err := g.memoryOf(view, request)
	if err != nil {
		return nil, err
	}
	return g.reserve(ctx, bytes)
}

// Fits returns the error of Reserve for a request that is too large, but reserves nothing.
func (g *Gate) Fits(view *state.View, request any) error {
	bytes, err := g.memoryOf(view, request)
	if err == nil && bytes > g.options.MemoryBytes {
		err = g.limited("request-memory", fault.TooMuchMemory)
	}
	return err
}

// TextBytesMax is the size of the largest response that may be converted to JSON.
func (g *Gate) TextBytesMax() int64 { return g.options.MemoryBytes / textCopies }

// AdmitWatcher returns the client of a new watcher, and an error if its user has reached its quota.
func (g *Gate) AdmitWatcher(ctx context.Context) (*Client, error) {
	c := g.Client(ctx)
	if limit := g.backend.View().UserQuota(c.User).Watchers; limit > 0 && c.watchers.Load() >= limit {
		return c, g.limited("watcher-quota", fault.WatcherQuota)
	}
	return c, nil
}
