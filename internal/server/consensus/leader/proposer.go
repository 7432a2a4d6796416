package leader

import (
	"context"
	"errors"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Cluster is the member as seen by its leader's tasks.
type Cluster interface {
	// Propose returns the outcome of a command once it is committed and applied
	// here.
	Propose(ctx context.Context, command []byte) (state.Outcome, error)

	// Barrier returns when everything that was committed before the call is
	// applied here. If this member leads in the same term before and after it, no
	// other member has led in between.
	Barrier(ctx context.Context) error

	View() *state.View
}

// proposer proposes commands until they are applied.
type proposer struct {
	cluster Cluster
	clock   Clock
	pause   time.Duration // delay between attempts
}

// retry calls do until it succeeds or ctx ends.
func (p proposer) retry(ctx context.Context, do func() error) error {
	for {
		err := do()
		if err == nil || ctx.Err() != nil {
			return err
		}
		p.clock.Wait(ctx, p.pause, nil)
	}
}

// errReadOnly is returned for a command that was refused because the cluster accepts no
// changes at present.
var errReadOnly = errors.New("leader: the cluster is read-only")

// propose returns when the command is applied or the term is over. It never gives
// up earlier: while the outcome of an expiry is unknown, the lease can neither be
// renewed nor be reported as expired.
func (p proposer) propose(ctx context.Context, c state.Command) (out state.Outcome, err error) {
	c.Principal = state.Cluster
	command, err := c.Append(nil)
	if err != nil {
		return out, err
	}
	err = p.retry(ctx, func() (err error) {
		out, err = p.cluster.Propose(ctx, command)
		return err
	})
	if err == nil && out.Refusal != nil && out.Refusal != fault.LeaderChanged {
		return out, errReadOnly
	}
	if err == nil && out.Refusal != nil {
		// The command was committed in a later term, so this term is over and ctx is about to end.
		p.clock.Wait(ctx, never, nil)
		err = ctx.Err()
	}
	return out, err
}
