package gate

import (
	"context"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/format/reserve"
	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// checkQuota returns the refusal of a command by the quota of a prefix or a user. It may wait.
func (g *Gate) checkQuota(ctx context.Context, c state.Command) error {
	check := (*state.View).CheckQuota
	if _, ok := rpc.Header(ctx, reserve.Header); ok {
		check = (*state.View).CheckQuotaWithReserve
	}
	err := g.confirm(ctx, func() error { return check(g.backend.View(), c) })
	switch f := fault.Of(err); f {
	case fault.NoSpace:
		return g.limited("prefix-quota", f)
	case fault.LeaseQuota:
		return g.limited("lease-quota", f)
	}
	return err
}
