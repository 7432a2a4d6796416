package leader

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// LeaseOptions are the options of Leases.
type LeaseOptions struct {
	Grace      time.Duration // additional time for all leases after an election; default 1 s
	Checkpoint time.Duration // interval between checkpoints of a lease's remaining TTL; default 5 min
	Pause      time.Duration // delay between two proposals, unless a batch is full; default 100 ms
	Batch      int           // maximum number of leases in one command; default 500
	Clock      Clock         // default: the system's

	// AfterOutage reports whether the current term follows an outage, not just an election. Clients may
	// need time to reconnect then, so leases no longer than Checkpoint start with their full TTL.
	// Default: it never does.
	AfterOutage func() bool

	// Suspension is how long a wait must overrun to show that the process or its host was
	// suspended. No client could renew meanwhile, so that counts as an outage. Default: suspensions
	// are not detected.
	Suspension time.Duration

	// Lookahead is a Cluster.Barrier that may return before the committed commands are applied, and then returns
	// them. Renewals use it, so that they do not wait for a long apply. Default: Cluster.Barrier.
	Lookahead func(context.Context) (unapplied [][]byte, err error)

	Metrics *metric.Registry // default: not exported
}

const (
	// checkpointCost delays the first checkpoints of a term in proportion to the number of leases, which limits
	// the load that they add after an election.
	checkpointCost = 100 * time.Microsecond

	// handOverLeasesMax limits the leases that are checkpointed before a planned leadership transfer.
	handOverLeasesMax = 10_000

	// expiryKeysMax limits the keys that one command deletes, and so its memory. A larger lease expires alone.
	expiryKeysMax = 10_000
)

func (o LeaseOptions) withDefaults() LeaseOptions {
	o.Grace = cmp.Or(o.Grace, time.Second)
	o.Checkpoint = cmp.Or(o.Checkpoint, 5*time.Minute)
	o.Pause = cmp.Or(o.Pause, 100*time.Millisecond)
	o.Batch = cmp.Or(o.Batch, 500)
	if o.Clock == nil {
		o.Clock = systemClock{}
	}
	return o
}

// Leases measures how long leases live while this member leads, and expires them.
// A new leader starts with the granted TTL of each lease, or its last checkpoint,
// and adds some grace.
//
// The simple design stores the time of expiry with each lease, and changes it
// by a command for each renewal. That writes to every disk three times per TTL
// and lease, and compares the clocks of different members. So a renewal is not
// replicated: it only restarts a timer in the leader's memory, and the state
// has no more than the granted TTL. That leaves three problems.
//
// A leader can be replaced without noticing. If it then answered a renewal, the
// client would hold a lock that the new leader is about to expire. So a renewal
// first restarts the timer, and then waits for a quorum to confirm the leader.
// Any later leader is elected after that, and starts its own timer later (E2).
// The former leader might also expire a lease that its successor has renewed.
// So the command names its term, and the state refuses it in another (E3).
//
// A new leader does not know how much of a TTL has passed. Starting with all of
// it is safe (E1), but an abandoned lease would never expire if elections were
// more frequent than its TTL. Checkpoints carry the elapsed time into the next
// term; see leaseTimers. A renewal must remove the checkpoint before it is
// answered, or the next leader would count from before that renewal.
//
// Finally, a client cannot renew while the cluster cannot answer. Time in which
// the leader was missing, suspended or busy with one long command therefore
// must not count against it (AfterOutage, Suspension, E4, E5). Each of these
// rules rests on a delay that the leader has measured in itself. The moment of a
// renewal is no such evidence: it is the client's choice, and one client's habits
// must not keep another's lock alive. The rules only lengthen a lease, so none of
// them can break E1.
//
//	E1: a lease never expires before its TTL has passed since the last renewal
//	    that was answered.
//	E2: only a leader answers a renewal. One that is elected later counts from a
//	    later moment.
//	E3: an expiry is proposed in the term in which it was found, and refused in
//	    any other. Once it is proposed, the lease cannot be renewed.
//	E4: no lease expires while a renewal waits for a long apply, nor within the
//	    grace afterwards: other renewals may be queued behind it on its stream.
//	E5: while confirming a renewal takes more than half of the grace, a lease gets
//	    up to one more TTL.
type Leases struct {
	// Immutable after NewLeases.
	o          LeaseOptions
	metrics    metrics
	leadership *Leadership
	cluster    Cluster
	proposer   proposer
	wake       chan struct{} // capacity 1: takeDue may have something earlier than expected

	mu struct {
		sync.Mutex
		term    state.Term // 0: this member does not lead, or is loading the leases
		start   time.Time  // when the timers of this term were started
		timers  *leaseTimers
		changed wake.Notifier // notified when the term or the timers change

		loading bool                // start is reading the leases
		missed  []state.LeaseChange // changes observed while loading

		// Calls of Checkpoint: how many were made, and how many of them have their checkpoints applied.
		requested, stored uint64
	}
}

// NewLeases returns Leases whose Run has to be called while this member leads.
func NewLeases(o LeaseOptions, leadership *Leadership, cluster Cluster) *Leases {
	o = o.withDefaults()
	l := &Leases{
		o: o, metrics: newMetrics(o.Metrics), leadership: leadership, cluster: cluster,
		proposer: proposer{cluster, o.Clock, o.Pause}, wake: make(chan struct{}, 1),
	}
	if o.Lookahead == nil {
		l.o.Lookahead = l.barrier
	}
	return l
}

// Observe is called by the apply loop with the outcomes of each apply.
func (l *Leases) Observe(outcomes []state.Outcome) {
	for i := range outcomes {
		if len(outcomes[i].Leases) > 0 {
			l.observe(outcomes[i:])
			return
		}
	}
}

func (l *Leases) observe(outcomes []state.Outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.loading {
		for i := range outcomes {
			l.mu.missed = append(l.mu.missed, outcomes[i].Leases...)
		}
		return
	}
	if l.mu.term == 0 {
		return
	}
	now := l.now()
	for i := range outcomes {
		l.mu.timers.observe(now, outcomes[i].Leases)
	}
	l.mu.changed.Broadcast()
	wake.Up(l.wake)
}

// now returns the time since the start of the term. l.mu is held.
func (l *Leases) now() time.Duration { return l.o.Clock.Now().Sub(l.mu.start) }

// Run is the task that expires leases, except while the cluster is read-only. Afterwards the
// timers start anew with the full TTLs: until then, clients may have been unable to renew
// their leases, or were clients of the cluster that this one has followed.
func (l *Leases) Run(ctx context.Context, term state.Term) error {
	defer l.stop()
	for restarted := false; ctx.Err() == nil; restarted = true {
		if err := l.expire(ctx, term, restarted); err != errReadOnly {
			return err
		}
		for ctx.Err() == nil && l.cluster.View().ReadOnly() != nil {
			l.o.Clock.Wait(ctx, l.o.Pause, nil)
		}
	}
	return ctx.Err()
}

// expire expires leases until the cluster is read-only.
func (l *Leases) expire(ctx context.Context, term state.Term, restarted bool) error {
	if err := l.start(ctx, term, restarted); err != nil {
		return err
	}
	for ctx.Err() == nil {
		if l.cluster.View().ReadOnly() != nil {
			return errReadOnly
		}
		d, wait, requested := l.takeDue()
		if err := l.proposeDue(ctx, term, d); err != nil {
			return err
		}
		if d.len() >= l.o.Batch {
			continue
		}
		l.markStored(requested)
		if d.len() == 0 {
			l.wait(ctx, wait, l.wake)
		} else {
			l.wait(ctx, l.o.Pause, nil) // what becomes due in the meantime is proposed together
		}
	}
	return ctx.Err()
}

// wait waits for up to d. If the process was suspended meanwhile, it records when it resumed, so that leases are
// extended.
func (l *Leases) wait(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	if waitWatching(ctx, l.o.Clock, d, wake, l.o.Suspension) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.mu.timers.resumed = l.now()
	}
}

// start creates the timers once everything that was committed before this term is
// applied.
//
// The apply loop needs the lock for each change of a lease, and loading 500,000
// leases takes about a second. So they are read from a view without the lock, and
// the changes observed in the meantime are added afterwards. The view may contain
// some of these already, which is harmless: each change describes the whole
// lease, and the last one decides.
func (l *Leases) start(ctx context.Context, term state.Term, restarted bool) error {
	if err := l.proposer.retry(ctx, func() error { return l.cluster.Barrier(ctx) }); err != nil {
		return err
	}
	l.mu.Lock()
	l.mu.loading = true
	l.mu.Unlock()
	view, timers := l.cluster.View(), newLeaseTimers(l.o.Checkpoint)
	spread := (time.Duration(view.LeaseCount()) * checkpointCost).Truncate(time.Second)
	how := inheritance{grace: l.o.Grace, firstCheckpoint: min(max(time.Second, spread), l.o.Checkpoint)}
	if restarted {
		how.resetUpTo = never
	} else if l.o.AfterOutage != nil && l.o.AfterOutage() {
		how.resetUpTo = l.o.Checkpoint
	}
	for lease := range view.Leases() {
		timers.inherit(lease, how)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	timers.observe(0, l.mu.missed)
	l.mu.loading, l.mu.missed = false, nil
	l.mu.term, l.mu.start, l.mu.timers = term, l.o.Clock.Now(), timers
	l.mu.changed.Broadcast()
	return nil
}

func (l *Leases) stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.term, l.mu.timers = 0, nil
	l.mu.changed.Broadcast()
}

// takeDue returns what has to be proposed now, and if that is nothing, how long
// to wait. requested counts the calls of Checkpoint so far.
func (l *Leases) takeDue() (d dueLeases, wait time.Duration, requested uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	d, next := l.mu.timers.takeDue(now, l.o.Batch)
	l.metrics.postponed.Add(d.postponed)
	return d, next - now, l.mu.requested
}

// Checkpoint stores the remaining TTL of the leases that may be abandoned, so that the next leader continues
// from there. A leader calls it before a planned hand-over. It returns when the checkpoints are applied, the
// term is over, or ctx ends. Giving up is safe: the leases only last longer.
func (l *Leases) Checkpoint(ctx context.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	term := l.mu.term
	if term == 0 || !l.mu.timers.checkpointNow(l.now(), handOverLeasesMax) {
		return
	}
	l.mu.requested++
	wake.Up(l.wake)
	for request := l.mu.requested; ctx.Err() == nil && l.mu.term == term && l.mu.stored < request; {
		changed := l.mu.changed.Next()
		l.mu.Unlock()
		l.o.Clock.Wait(ctx, never, changed)
		l.mu.Lock()
	}
}

// markStored releases the Checkpoint calls whose sequence numbers are at most requested.
func (l *Leases) markStored(requested uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.stored != requested {
		l.mu.stored = requested
		l.mu.changed.Broadcast()
	}
}

// proposeDue proposes what is due and waits until it is applied. Proposals never
// overlap, so the last checkpoint of a lease is the newest.
func (l *Leases) proposeDue(ctx context.Context, term state.Term, d dueLeases) error {
	for rest := d.expired; len(rest) > 0; {
		q, view := new(commandpb.LeaseExpireRequest), l.cluster.View()
		for keys := 0; len(rest) > 0; rest = rest[1:] {
			e := rest[0]
			if keys += view.LeaseKeyCount(e.id); keys > simhook.Apply(simhook.LeaseExpiry, expiryKeysMax) && len(q.Leases) > 0 {
				simhook.LeaseExpiry.Reach()
				break
			}
			q.Leases = append(q.Leases, &commandpb.ExpiredLease{ID: int64(e.id), Since: e.since})
		}
		out, err := l.proposer.propose(ctx, state.Command{Kind: state.LeaseExpire, Term: term, Request: q})
		if err != nil {
			return err
		}
		l.metrics.expired.Add(uint64(len(out.Leases)))
	}
	if len(d.checkpoints) > 0 {
		q := new(pb.LeaseCheckpointRequest)
		for _, c := range d.checkpoints {
			q.Checkpoints = append(q.Checkpoints, &pb.LeaseCheckpoint{ID: int64(c.id), Remaining_TTL: c.seconds})
		}
		_, err := l.proposer.propose(ctx, state.Command{Kind: state.LeaseCheckpoint, Term: term, Request: q})
		return err
	}
	return nil
}

// SortByEnd sorts leases by the time at which they expire, if this member leads.
// It locks l.mu for a few leases at a time, because the apply loop needs the
// lock.
func (l *Leases) SortByEnd(ids []state.LeaseID) {
	type expiry struct {
		id state.LeaseID
		at time.Duration
	}
	all := make([]expiry, 0, len(ids))
	for some := range slices.Chunk(ids, 1000) {
		l.mu.Lock()
		if l.mu.term == 0 {
			l.mu.Unlock()
			return
		}
		for _, id := range some {
			e := expiry{id: id}
			if t := l.mu.timers.byID[id]; t != nil {
				e.at = t.expires
			}
			all = append(all, e)
		}
		l.mu.Unlock()
	}
	slices.SortStableFunc(all, func(a, b expiry) int { return cmp.Compare(a.at, b.at) })
	for i, e := range all {
		ids[i] = e.id
	}
}
