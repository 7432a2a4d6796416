package leader

import (
	"context"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// Undecided is the result of TryRenew for a lease that must be renewed again, because its result depends on a
// command that is not applied yet: its grant, revocation or expiry, or the removal of its checkpoint.
const Undecided = -2

// notFound is the result of a query for a lease that does not exist.
const notFound = -1

// Renew renews leases and returns their granted TTL in seconds, or 0 for those
// that do not exist. It fails unless this member leads.
func (l *Leases) Renew(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	return l.renew(ctx, &leaseQuery{ids: ids})
}

// TryRenew is like Renew for a batch from several clients. It returns Undecided for a lease that must wait for a
// command, rather than delay the whole batch.
func (l *Leases) TryRenew(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	return l.renew(ctx, &leaseQuery{ids: ids, partial: true})
}

func (l *Leases) renew(ctx context.Context, q *leaseQuery) ([]int64, error) {
	q.barrier = l.timedLookahead
	q.ask = func(now time.Duration, t *leaseTimer) int64 {
		if !l.mu.timers.renew(now, t) {
			return Undecided
		}
		return int64(t.ttl / time.Second)
	}
	ttls, err := l.query(ctx, q)
	for i, ttl := range ttls {
		switch ttl {
		case Undecided:
		case notFound:
			ttls[i] = 0
		default:
			l.metrics.renewed.Inc()
		}
	}
	return ttls, err
}

// timedLookahead is the barrier of renewals. If it is slow, the members are overloaded, and other renewals are waiting in
// their sockets and queues. That delay is not the clients' fault (E5).
func (l *Leases) timedLookahead(ctx context.Context) (unapplied [][]byte, err error) {
	began := l.o.Clock.Now()
	unapplied, err = l.o.Lookahead(ctx)
	if took := l.o.Clock.Now().Sub(began); err == nil && took > l.o.Grace/2 {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.mu.term != 0 {
			l.mu.timers.slowUntil = max(l.mu.timers.slowUntil, later(l.now(), 2*took))
		}
	}
	return unapplied, err
}

// Remaining returns the remaining TTL of leases in seconds, or -1 for those that
// do not exist. It fails unless this member leads.
func (l *Leases) Remaining(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	return l.query(ctx, &leaseQuery{ids: ids, barrier: l.barrier, ask: func(now time.Duration, t *leaseTimer) int64 {
		return int64(min(max(0, t.expires-now), t.ttl) / time.Second)
	}})
}

// barrier is a LeaseOptions.Lookahead that waits until everything is applied.
func (l *Leases) barrier(ctx context.Context) ([][]byte, error) { return nil, l.cluster.Barrier(ctx) }

// leaseQuery is a call that reads or restarts the timers of leases.
type leaseQuery struct {
	ids     []state.LeaseID
	ask     func(now time.Duration, t *leaseTimer) int64 // called with l.mu held
	barrier func(context.Context) (unapplied [][]byte, err error)
	partial bool // some results may be Undecided

	// Set by collect.
	term    state.Term
	asked   []*leaseTimer
	results []int64
}

func (q *leaseQuery) allDecided() bool { return !slices.Contains(q.results, Undecided) }

func (q *leaseQuery) anyDecided() bool {
	return slices.ContainsFunc(q.results, func(result int64) bool { return result != Undecided })
}

// query asks the timers, and then confirms the results with a barrier. It repeats both until they are decided.
func (l *Leases) query(ctx context.Context, q *leaseQuery) ([]int64, error) {
	q.results, q.asked = make([]int64, len(q.ids)), make([]*leaseTimer, len(q.ids))
	began, applied := l.o.Clock.Now(), l.cluster.View().Index
	for ctx.Err() == nil {
		changed, err := l.collect(q)
		if err != nil {
			return nil, err
		}
		// Most undecided results take one commit, which is worth a short wait.
		if changed != nil && l.o.Clock.Now().Sub(began) < l.o.Pause {
			l.o.Clock.Wait(ctx, l.o.Pause, changed)
			continue
		}
		unapplied, err := q.barrier(ctx)
		if err != nil {
			return nil, err
		}
		before := applied
		applied = l.cluster.View().Index
		longApply := len(unapplied) > 0 && applied == before
		if err := l.confirm(q, affectedLeases(unapplied), longApply); err != nil {
			return nil, err
		}
		returnsEarly := q.partial && (longApply || q.anyDecided())
		if q.allDecided() || returnsEarly {
			return q.results, nil
		}
		if changed != nil {
			l.o.Clock.Wait(ctx, l.o.Pause, changed)
		}
	}
	return nil, ctx.Err()
}

// collect asks the timers. If a result is undecided, it returns a channel that is closed at the next change.
func (l *Leases) collect(q *leaseQuery) (changed <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.term == 0 {
		return nil, fault.NotLeader
	}
	now := l.now()
	q.term = l.mu.term
	for i, id := range q.ids {
		q.asked[i], q.results[i] = l.mu.timers.byID[id], notFound
		if t := q.asked[i]; t != nil {
			q.results[i] = q.ask(now, t)
		}
	}
	if q.allDecided() {
		return nil, nil
	}
	if len(l.mu.timers.staleCheckpoints) > 0 {
		wake.Up(l.wake)
	}
	return l.mu.changed.Next(), nil
}

// confirm validates the results of collect after a barrier. It fails unless this member still leads in the same term. A
// lease revoked since collect becomes notFound. A lease granted since collect, perhaps with a reused ID, becomes
// Undecided, because the grant may have been committed before the query. So does a lease that an unapplied command may
// grant or revoke. longApply means that the barrier returned without any progress of the apply loop.
func (l *Leases) confirm(q *leaseQuery, affected func(state.LeaseID) bool, longApply bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if current, _ := l.leadership.current(); current != q.term || l.mu.term != q.term {
		return fault.NotLeader
	}
	for i, id := range q.ids {
		switch t := l.mu.timers.byID[id]; {
		case affected(id), t != nil && t != q.asked[i]:
			q.results[i] = Undecided
		case t == nil:
			q.results[i] = notFound
		}
	}
	if longApply && !q.allDecided() {
		l.mu.timers.heldUntil = later(l.now(), l.o.Grace) // suspend expiry while renewals wait for the apply loop (E4)
	}
	return nil
}

// affectedLeases returns a function that reports whether one of the commands may create or delete a lease.
func affectedLeases(commands [][]byte) func(state.LeaseID) bool {
	affected := map[state.LeaseID]bool{}
	for _, command := range commands {
		ids, all := state.AffectedLeases(command)
		if all {
			return func(state.LeaseID) bool { return true }
		}
		for _, id := range ids {
			affected[id] = true
		}
	}
	return func(id state.LeaseID) bool { return affected[id] }
}
