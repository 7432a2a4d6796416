// Package leader contains the tasks that only the leader does: it expires leases
// and v2 keys, compacts history, compares checksums, upgrades the state's format,
// replaces lost members, and hands leadership over. Leadership runs the tasks.
//
// It is the only package that measures the time of leases. It changes the state only by
// commands that contain the leader's term, which are refused in any other term.
package leader

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Task is work that a leader does besides leading. ctx ends with the term. If a
// task returns an error before that, the member stops.
type Task func(ctx context.Context, term state.Term) error

// Leadership is the term in which this member leads, if any. The zero value does
// not lead.
type Leadership struct {
	mu struct {
		sync.Mutex
		term    state.Term    // 0: this member does not lead
		changed wake.Notifier // notified when term changes
	}
}

// SetTerm sets the term in which this member leads, 0 for none. It does not block.
func (l *Leadership) SetTerm(term state.Term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term == l.mu.term {
		return
	}
	l.mu.term = term
	l.mu.changed.Broadcast()
}

// current returns the term in which this member leads, and a channel that is
// closed when it changes.
func (l *Leadership) current() (state.Term, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.term, l.mu.changed.Next()
}

// Run runs the tasks in each term in which this member leads. It returns nil when
// ctx ends, or the first error of a task. All tasks have returned by then.
func (l *Leadership) Run(ctx context.Context, tasks ...Task) error {
	for ctx.Err() == nil {
		term, changed := l.current()
		if term == 0 {
			select {
			case <-ctx.Done():
			case <-changed:
			}
			continue
		}
		if err := runTerm(ctx, term, changed, tasks); err != nil {
			return err
		}
	}
	return nil
}

// runTerm runs the tasks until over is closed.
func runTerm(ctx context.Context, term state.Term, over <-chan struct{}, tasks []Task) error {
	g, ctx := errgroup.WithContext(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, task := range tasks {
		g.Go(func() error {
			if err := task(ctx, term); err != nil && ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	select {
	case <-ctx.Done():
	case <-over:
	}
	cancel()
	return g.Wait()
}
