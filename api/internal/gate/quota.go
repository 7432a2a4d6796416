package gate

import (
	"context"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/state"
)

// checkQuota returns the refusal of a command by the quota of a prefix or a user. It may wait.
func (g *Gate) checkQuota(ctx context.Context, c state.Command) error {
	err := g.confirm(ctx, func() error { return g.backend.View().CheckQuota(c) })
	switch f := fault.Of(err); f {
	case fault.NoSpace:
		return g.limited("prefix-quota", f)
	case fault.LeaseQuota:
		return g.limited("lease-quota", f)
	}
	return err
}
