package leader

import (
	"cmp"
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// DeadlineOptions are the options of Deadlines.
type DeadlineOptions struct {
	Pause time.Duration // delay between two proposals, unless a batch is full; default 100 ms
	Batch int           // maximum number of keys in one command; default 500
	Clock Clock         // default: the system's

	// AfterOutage reports whether the current term follows an outage, not just an election. Clients could not
	// refresh their keys then, so none is removed for Grace. Default: it never does.
	AfterOutage func() bool
	Grace       time.Duration // default 10 s
	Suspension  time.Duration // see LeaseOptions
}

func (o DeadlineOptions) withDefaults() DeadlineOptions {
	o.Pause = cmp.Or(o.Pause, 100*time.Millisecond)
	o.Batch = cmp.Or(o.Batch, 500)
	o.Grace = cmp.Or(o.Grace, 10*time.Second)
	if o.Clock == nil {
		o.Clock = systemClock{}
	}
	return o
}

// clockCheckInterval is the longest wait for a deadline. It is short because the
// system's clock may be set in the meantime.
const clockCheckInterval = 500 * time.Millisecond

// Deadlines removes keys of the v2 API whose TTL has passed. Deadlines are wall-clock times in the replicated state, so
// a new leader continues with its own clock. The expiry command names each key's deadline, and skips a key whose
// deadline has changed in the meantime.
type Deadlines struct {
	// Immutable after NewDeadlines.
	o        *DeadlineOptions // a pointer, so that Deadlines is comparable
	proposer proposer
	wake     chan struct{} // capacity 1: the deadlines have changed
}

// NewDeadlines returns Deadlines whose Run has to be called while this member
// leads.
func NewDeadlines(o DeadlineOptions, cluster Cluster) *Deadlines {
	o = o.withDefaults()
	return &Deadlines{o: &o, proposer: proposer{cluster, o.Clock, o.Pause}, wake: make(chan struct{}, 1)}
}

// Observe is called by the apply loop with the views before and after each apply.
func (d *Deadlines) Observe(before, now *state.View) {
	if !now.SameDeadlines(before) {
		wake.Up(d.wake)
	}
}

// Run is the task that removes the keys, except while the cluster is read-only.
func (d *Deadlines) Run(ctx context.Context, term state.Term) error {
	if d.o.AfterOutage != nil && d.o.AfterOutage() {
		if err := d.awaitRefreshes(ctx); err != nil {
			return err
		}
	}
	for ctx.Err() == nil {
		view := d.proposer.cluster.View()
		if view.ReadOnly() != nil {
			d.o.Clock.Wait(ctx, d.o.Pause, nil)
			continue
		}
		due, wait := d.due(view)
		if len(due) == 0 {
			if waitWatching(ctx, d.o.Clock, wait, d.wake, d.o.Suspension) {
				if err := d.awaitRefreshes(ctx); err != nil {
					return err
				}
			}
			continue
		}
		q := state.TreeRequest{Op: state.TreeExpire, Expired: due}
		if _, err := d.proposer.propose(ctx, state.Command{Kind: state.Tree, Term: term, Encoded: q.Append(nil)}); err != nil && err != errReadOnly {
			return err
		}
		if len(due) < d.o.Batch {
			d.o.Clock.Wait(ctx, d.o.Pause, nil) // what becomes due in the meantime is proposed together
		}
	}
	return ctx.Err()
}

// awaitRefreshes waits for Grace if a key from before the outage would expire within it. A deadline does not
// record its TTL, so unlike a lease it cannot start anew.
func (d *Deadlines) awaitRefreshes(ctx context.Context) error {
	cluster := d.proposer.cluster
	if err := d.proposer.retry(ctx, func() error { return cluster.Barrier(ctx) }); err != nil {
		return err
	}
	end := d.o.Clock.Now().Add(d.o.Grace).UnixNano()
	for first := range cluster.View().Deadlines() {
		if first.At < end {
			d.o.Clock.Wait(ctx, d.o.Grace, nil)
		}
		break
	}
	return nil
}

// dueBytesMax limits the total size of the key names in one expiry command.
const dueBytesMax = 256 << 10

// due returns the deadlines that have passed, the earliest first, and if there
// are none, how long to wait.
func (d *Deadlines) due(view *state.View) (due []state.Deadline, wait time.Duration) {
	now := d.o.Clock.Now().UnixNano()
	wait = never
	size := 0
	for one := range view.Deadlines() {
		if one.At > now {
			return due, min(time.Duration(one.At-now), clockCheckInterval)
		}
		due = append(due, one)
		if size += len(one.Key); len(due) == d.o.Batch || size > dueBytesMax {
			break
		}
	}
	return due, wait
}
