package member

import (
	"context"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ProposeTogether is Propose for commands that are applied in their order, within one entry. It returns an outcome for each. The
// error is that of the last command, whose predecessors may then have been applied without it.
func (m *Member) ProposeTogether(ctx context.Context, commands ...[]byte) ([]state.Outcome, error) {
	notes, err := m.traceNotes(ctx)
	if err != nil {
		return nil, err
	}
	w := &groupWaiter{ctx: ctx, last: len(commands) - 1, done: make(chan struct{})}
	m.replica.ProposeAll(w, slices.Concat(commands, notes))
	<-w.done
	return w.outcomes, w.err
}

// groupWaiter is the replica.Waiter of ProposeTogether. If a command fails, so do all later ones.
type groupWaiter struct {
	ctx  context.Context
	last int // the index of the last command that is not a note
	done chan struct{}

	ended    bool
	outcomes []state.Outcome
	err      error
}

func (w *groupWaiter) Context(int) context.Context { return w.ctx }

func (w *groupWaiter) Fail(i int, err error) {
	if i == w.last {
		w.Finish(nil, err)
	}
}

func (w *groupWaiter) Finish(results []state.Outcome, err error) {
	if w.ended {
		return
	}
	w.ended, w.err = true, err
	if err == nil {
		w.outcomes = slices.Clone(results[:w.last+1])
	}
	close(w.done)
}
