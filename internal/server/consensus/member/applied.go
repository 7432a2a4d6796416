package member

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/tracing"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// applied is the replica's state machine. It applies committed entries to the
// state and notifies everything that depends on a change.
type applied struct {
	// Immutable.
	machine   *state.Machine
	self      state.MemberID
	witness   bool
	leases    *leader.Leases
	deadlines *leader.Deadlines
	received  receivedSnapshots
	hub       *watch.Hub
	log       *slog.Logger
	metrics   *metrics
	latency   *latency.Recorder
	tracer    *tracing.Tracer // may be nil
	slow      time.Duration   // duration of an apply beyond which onSlow is called
	onSlow    func(took time.Duration, entries int)

	observeLineage func(before *state.View) // see identity.observe
	countApplied   func(bytes int64)        // see disks.countApplied
	usersChanged   func(*state.View)        // may be nil; see ObserveUsers

	// Wake-up channels, each with capacity 1.
	membersChanged chan struct{}
	compacted      chan struct{} // there are versions to remove
	flush          chan struct{} // flushBytes or flushEntries was reached
	logGrew        chan struct{} // another logDropBytes were applied

	flushBytes   int64        // bytes of unflushed commands that trigger a flush
	flushEntries state.Index  // number of unflushed entries that triggers a flush
	applying     atomic.Int64 // bytes of the commands that are being applied
	unflushed    atomic.Int64 // bytes of commands that are not durable
	flushing     atomic.Int64 // the bytes that the current flush has taken from unflushed

	lastSnapshot atomic.Pointer[time.Time] // when a snapshot was last received or restored

	expiredNodes atomic.Uint64 // number of v2 keys that have expired
	ownEntries   atomic.Uint64 // applied entries that a caller on this member was waiting for

	// Owned by the apply loop.
	entries       []state.Entry  // reused
	lastCompacted state.Revision // the compacted revision at the last signal on compacted
	logGrowth     int64          // bytes of commands since the last signal on logGrew
}

// Apply applies committed entries to the state, and then notifies everything that depends on it.
func (a *applied) Apply(entries []replica.Entry) ([]state.Outcome, error) {
	began := time.Now()
	a.entries = appendEntries(a.entries[:0], entries)
	var size int64
	var txns uint64
	for _, e := range entries {
		for _, command := range e.Commands {
			size += int64(len(command))
			if state.IsTxn(command) {
				txns++
			}
		}
	}
	a.applying.Store(size)
	before := a.machine.View()
	outcomes, err := a.machine.Apply(a.entries)
	if err != nil {
		return nil, err
	}

	// All effects of an apply:
	a.recheckWatches(before) // before Publish
	a.publish(before, outcomes)
	a.leases.Observe(outcomes)
	a.deadlines.Observe(before, a.machine.View())
	a.observeMembers(before)
	a.observeLineage(before)
	a.endWatchesIfCorrupt(before)
	a.count(outcomes, time.Since(began))
	a.metrics.txns.Add(txns)
	if compacted := a.machine.View().Compacted; compacted != a.lastCompacted {
		a.lastCompacted = compacted
		wake.Up(a.compacted)
	}
	index, durable := a.machine.Applied()
	if a.unflushed.Add(size) >= a.flushBytes || index-durable >= a.flushEntries {
		a.requestFlush()
	}
	a.applying.Store(0)
	if a.logGrowth += size; a.logGrowth >= logDropBytes {
		a.logGrowth = 0
		wake.Up(a.logGrew)
	}
	a.countApplied(size)
	ended := time.Now()
	for _, e := range entries {
		if e.Index <= uint64(index) {
			a.measure(&e, began, ended)
			if e.NeedsResults {
				a.ownEntries.Add(1)
			}
		}
	}
	if took := ended.Sub(began); took > a.slow {
		a.onSlow(took, len(entries))
	}
	return outcomes, nil
}

// measure records when an entry was applied, and adds its stages to the traces of its commands.
func (a *applied) measure(e *replica.Entry, began, ended time.Time) {
	times := a.latency.Applied(e.Index, len(e.Commands), began, ended)
	if a.tracer == nil {
		return
	}
	for _, command := range e.Commands {
		if span, ok := state.TraceOf(command); ok {
			a.tracer.Applied(span, e.Index, &times, a.latency)
		}
	}
}

// count updates the metrics. took is the duration of the whole apply, so each
// command counts with the average.
func (a *applied) count(outcomes []state.Outcome, took time.Duration) {
	a.metrics.commitSeconds.Observe(took.Seconds())
	var puts, deletes, bytes uint64
	failed := 0
	for i := range outcomes {
		if outcomes[i].Refusal != nil {
			failed++
		}
		a.expiredNodes.Add(uint64(outcomes[i].ExpiredNodes))
		for _, l := range outcomes[i].Leases {
			a.countLease(l)
		}
		for _, e := range outcomes[i].Events {
			if e.Deleted {
				deletes++
			} else {
				puts++
				bytes += uint64(len(e.Pair))
			}
		}
	}
	a.metrics.puts.Add(puts)
	a.metrics.deletes.Add(deletes)
	a.metrics.putBytes.Add(int64(bytes))
	if len(outcomes) > 0 {
		success := "true"
		if failed == len(outcomes) {
			success = "false"
		}
		a.metrics.applySeconds.With("v3", "apply", success).Observe(took.Seconds() / float64(len(outcomes)))
	}
}

func (a *applied) countLease(l state.LeaseChange) {
	switch {
	case l.Gone:
		a.metrics.leasesRevoked.Inc()
	case l.New:
		a.metrics.leasesGranted.Inc()
		a.metrics.leaseTTL.Observe(float64(l.Granted))
	}
}

// publish sends the events of an apply to watchers. While a followed cluster is being copied, the state matches none of
// that cluster's revisions, so no events are sent. Watchers read the changes from the history once the copy is
// complete.
func (a *applied) publish(before *state.View, outcomes []state.Outcome) {
	now := a.machine.View()
	was, is := before.Follow(), now.Follow()
	forced := is.Promoted && !was.Promoted && now.Compacted > before.Revision // all watchers must notice the compaction
	switch {
	case is.Copying:
	case was.Copying || is.Copies != was.Copies || forced:
		a.hub.Restore(now.Revision)
	default:
		a.hub.Publish(outcomes, now.Revision)
	}
}

// recheckWatches ends the watches that a change of users or roles no longer permits.
func (a *applied) recheckWatches(before *state.View) {
	if !a.machine.View().SameUsers(before) {
		a.hub.Recheck()
		if a.usersChanged != nil {
			a.usersChanged(a.machine.View())
		}
	}
}

// Applied returns the index of the last applied entry, and of the last one that
// is durable.
func (a *applied) Applied() (applied, durable uint64) {
	i, d := a.machine.Applied()
	return uint64(i), uint64(d)
}

// Configuration returns raft's membership.
func (a *applied) Configuration() []byte { return a.machine.View().Configuration }

// Restore replaces the state by a received snapshot.
func (a *applied) Restore(m replica.Mark) error {
	a.metrics.restoring.Set(1)
	defer a.metrics.restoring.Set(0)
	defer a.noteSnapshot()
	before, began := a.machine.View(), time.Now()
	a.log.Info("restoring a snapshot", "index", m.Index)
	if err := a.received.restore(a.machine, m); err != nil {
		return err
	}
	a.log.Info("restored a snapshot", "index", m.Index, "took", time.Since(began))
	if err := checkWitness(a.machine.View(), a.self, a.witness); err != nil {
		return err
	}
	a.unflushed.Store(0)
	a.recheckWatches(before) // must precede hub.Restore, after which watches read the new history
	a.hub.Restore(a.machine.View().Revision)
	a.observeMembers(before)
	a.observeLineage(before)
	a.endWatchesIfCorrupt(before)
	wake.Up(a.compacted)
	return nil
}

// noteSnapshot records that a snapshot was just received or restored.
func (a *applied) noteSnapshot() { a.lastSnapshot.Store(new(time.Now())) }

// restoring reports whether a snapshot is being restored. That includes a short time before the restore begins and
// after it ends, in which the leader does not see any progress either.
func (a *applied) restoring() bool {
	const margin = 3 * time.Second
	last := a.lastSnapshot.Load()
	return a.metrics.restoring.Value() == 1 || (last != nil && time.Since(*last) < margin)
}

// observeMembers notifies a change of the members.
func (a *applied) observeMembers(before *state.View) {
	now := a.machine.View()
	if now.SameMembers(before) {
		return
	}
	wake.Up(a.membersChanged)
	for _, m := range before.Members() {
		if is, ok := now.Member(m.ID); ok && m.Learner && !is.Learner {
			a.metrics.learnerPromotions.Inc()
		}
	}
}

// endWatchesIfCorrupt ends all watches on this member when it is found to be
// corrupt.
func (a *applied) endWatchesIfCorrupt(before *state.View) {
	if a.machine.View().Corrupt(a.self) && !before.Corrupt(a.self) {
		a.hub.End(fault.Corrupt)
	}
}

// requestFlush asks for the table to be made durable soon.
func (a *applied) requestFlush() { wake.Up(a.flush) }
