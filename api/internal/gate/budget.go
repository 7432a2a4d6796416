package gate

import (
	"context"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/responselimit"
	"github.com/kvorum/kvorum/state"
)

// Some requests need memory in proportion to the stored data: transactions and deletions that
// return pairs, deletions of many keys, lists of leases, and ranges that cannot be sent in pieces. The
// gate estimates that memory first. It rejects a request that exceeds Options.RequestMemory, or whose
// response exceeds the client's responselimit. It delays one that does not fit into Options.BudgetBytes beside
// those in progress, so a request that exceeds the budget runs alone.
//
// The end of a lease cannot be rejected, so the gate limits the keys that are attached to one.

const (
	// unbudgetedBytes is the memory that a request may take without waiting for the budget.
	unbudgetedBytes = 1 << 20

	// A request may do scanWorkMin of work (see state.Footprint), or scanPasses for each stored key.
	scanWorkMin = 10_000_000
	scanPasses  = 4
)

// memoryOf returns the memory that a request needs in view, or an error if its work is too much, or if
// its response exceeds limit.
func (g *Gate) memoryOf(view *state.View, request any, limit responselimit.Limit) (int64, error) {
	stored := view.KeyCount(state.Span{End: []byte{0}})
	most := state.Footprint{Memory: g.options.RequestMemory, Work: max(scanWorkMin, scanPasses*int64(stored))}
	f := view.Footprint(request, most)
	if _, txn := request.(*pb.TxnRequest); txn && f.Work > most.Work {
		return 0, g.limited("transaction-cost", fault.TxnTooCostly)
	}
	if !limit.Allows(f.Pairs, f.Bytes) {
		return 0, g.limited("request-memory", fault.TooMuchMemory)
	}
	return f.Memory, nil
}

// checkLeases rejects a write that attaches a key to a lease whose end would need too much memory.
func (g *Gate) checkLeases(request any) error {
	if g.backend.View().OverfillsLease(request, g.options.RequestMemory) {
		return g.limited("request-memory", fault.LeaseTooLarge)
	}
	return nil
}

// reserveWrite waits for the memory of a write. done is nil if it needs little.
func (g *Gate) reserveWrite(ctx context.Context, request any) (done func(), err error) {
	view := g.backend.View()
	if _, revoke := request.(*pb.LeaseRevokeRequest); revoke {
		if bytes := view.Footprint(request, state.Footprint{}).Memory; bytes > unbudgetedBytes {
			return g.reserve(ctx, bytes)
		}
	}
	if state.SmallFootprint(request) {
		return nil, nil
	}
	return g.Reserve(ctx, view, request)
}

// reserve waits until some memory is available. The caller calls done when it has released it.
func (g *Gate) reserve(ctx context.Context, bytes int64) (done func(), err error) {
	if bytes <= unbudgetedBytes {
		return func() {}, nil
	}
	bytes = min(bytes, g.options.BudgetBytes)
	if err := g.memory.Acquire(ctx, bytes); err != nil {
		return nil, err
	}
	return func() { g.memory.Release(bytes) }, nil
}

// Reserve waits for the memory that a request needs if its response is built as a whole. The caller
// calls done after that.
func (g *Gate) Reserve(ctx context.Context, view *state.View, request any) (done func(), err error) {
	bytes, err := g.memoryOf(view, request, responselimit.Of(ctx))
	if err != nil {
		return nil, err
	}
	if err := g.FitsBytes(bytes); err != nil {
		return nil, err
	}
	return g.reserve(ctx, bytes)
}

// Fits returns the error of Reserve for a request that is too large, but reserves nothing.
func (g *Gate) Fits(view *state.View, request any) error {
	bytes, err := g.memoryOf(view, request, responselimit.None)
	if err != nil {
		return err
	}
	return g.FitsBytes(bytes)
}

// FitsBytes is Fits for a request whose memory is known.
func (g *Gate) FitsBytes(bytes int64) error {
	if bytes > g.options.RequestMemory {
		return g.limited("request-memory", fault.TooMuchMemory)
	}
	return nil
}

// TextLimit is the limit for responses that are converted to JSON, which takes as much memory again.
func (g *Gate) TextLimit() responselimit.Limit {
	return responselimit.Limit(g.options.RequestMemory / 2)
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

// AdmitWatcher returns the client of a new watcher, and an error if its user has reached its quota.
func (g *Gate) AdmitWatcher(ctx context.Context) (*Client, error) {
	c := g.Client(ctx)
	if limit := g.backend.View().UserQuota(c.User).Watchers; limit > 0 && c.watchers.Load() >= limit {
		return c, g.limited("watcher-quota", fault.WatcherQuota)
	}
	return c, nil
}
