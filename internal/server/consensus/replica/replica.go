// Package replica is one member of a raft cluster. It puts commands into one order
// on all members, applies them to a Machine in that order, and returns the results
// to the callers. It never interprets a command.
//
// Invariants:
//
//	I4: a result is returned only after the command is synced in the logs of a
//	    quorum and applied here.
//	I5: the log is truncated only below what the state machine holds durably.
//	I11: an error that says that a command was not executed is true. If that is
//	    not known, the error is a timeout.
//	I12: once Status says Recovered, the state is not older than any that this
//	    member has served before.
//
// Core, Applier and package raftlog state further ones. DESIGN.md explains how the
// parts work together.
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// Transport sends messages to other members. Send is called concurrently and must
// not block. It may lose and reorder messages, but never deliver one twice: a
// proposal that arrives twice would be executed twice. It must not keep the slice;
// the messages are immutable.
//
// A MsgSnap contains no data. The transport sends a snapshot of the state machine that is
// at least as new as the message says, sets the message's metadata to match it, and
// calls ReportSnapshot when it has succeeded or failed.
type Transport interface {
	Send(messages []*pb.Message)
}

// LogOptions are the options of the log.
type LogOptions = raftlog.Options

// Options of a replica. ID and Log.WAL.Dir have no default.
type Options[R any] struct {
	ID        uint64
	Log       LogOptions  // Applied and Configuration are set by Open
	Core      CoreOptions // ID, Incarnation, Storage and Applied are set by Open
	Transport Transport   // default: none, for a cluster of one member

	Tick time.Duration // interval between ticks; default 100 ms

	// Accepted reports whether a membership change takes effect, given the result
	// of the command that was proposed with it. It must be a pure function of a
	// deterministic result. Default: it always does.
	Accepted func(R) bool

	// LeadershipChanged is called with the term in which this member leads, or 0,
	// whenever that changes. It must not block. Default: none.
	LeadershipChanged func(term uint64)

	// ForceNew makes this member the only one of the cluster and commits everything
	// in its log. It returns the command that goes with a membership change.
	// Default: the membership stays as it is.
	ForceNew func(MemberChange) []byte

	// CampaignEarly starts the first election as soon as a quorum can be reached,
	// instead of after an election timeout.
	CampaignEarly bool

	// CampaignFirst makes CampaignEarly skip the turns of the other voters, which have no log yet.
	CampaignFirst bool

	// Connected reports whether a member can be reached. It is used to choose the
	// text of a timeout, and by CampaignEarly. Default: all members can.
	Connected func(id uint64) bool

	// TimeoutTicks is how long a call may wait. Default: until its context ends.
	TimeoutTicks uint64

	BatchBytes   int               // size limit of an entry, unless a single request is larger; default 1 MiB
	WaitingMax   int               // maximum number of pending commands, and of pending reads; default 65536
	WaitingBytes int64             // maximum total size of pending commands; default 256 MiB
	UnappliedMax uint64            // commands are refused while more committed entries await apply; default 5000
	Metrics      *metric.Registry  // default: not exported
	Latency      *latency.Recorder // default: none
	Logger       *slog.Logger      // default: none
}

func (o Options[R]) withDefaults() Options[R] {
	o.Tick = cmp.Or(o.Tick, 100*time.Millisecond)
	o.BatchBytes = cmp.Or(o.BatchBytes, 1<<20)
	o.WaitingMax = cmp.Or(o.WaitingMax, 1<<16)
	o.WaitingBytes = cmp.Or(o.WaitingBytes, 256<<20)
	o.UnappliedMax = cmp.Or(o.UnappliedMax, 5000)
	if o.Connected == nil {
		o.Connected = func(uint64) bool { return true }
	}
	if o.LeadershipChanged == nil {
		o.LeadershipChanged = func(uint64) {}
	}
	if o.Transport == nil {
		o.Transport = noTransport{}
	}
	o.Core = o.Core.withDefaults()
	o.Core.campaignEarly, o.Core.connected = o.CampaignEarly, o.Connected
	o.Core.campaignFirst = o.CampaignFirst
	if o.Core.Logger == nil {
		o.Core.Logger = o.Logger
	}
	return o
}

type noTransport struct{}

func (noTransport) Send([]*pb.Message) {}

// Replica is one member of a cluster. Its methods may be called concurrently.
type Replica[R any] struct {
	// Immutable after Open.
	o       Options[R]
	log     *raftlog.Log
	machine Machine[R]
	metrics metrics
	pending *pending[R]
	appends *queue[*pb.Message]
	applies *queue[applyJob]

	wake     chan struct{} // capacity 1: the raft loop has to look at its inbox
	restored chan struct{} // capacity 1: the apply loop has restored a snapshot
	logTasks chan logTask  // capacity 1: for the append loop

	status      atomic.Pointer[Status]
	ticks       atomic.Uint64
	leaderSince atomic.Uint64 // tick at which the current leader became known
	leaderless  atomic.Uint64 // see TicksWithoutLeader
	durable     atomic.Uint64 // index that the state machine holds durably
	reads       atomic.Int64  // number of pending reads

	waitingMax, waitingBytes atomic.Int64 // see SetWaiting

	// coreMu protects core and loop. Open locks it and Run unlocks it, so that
	// calls before and after Run do not touch the core.
	coreMu sync.Mutex
	core   *Core
	loop   loopState[R]
	lostAt uint64 // tick at which the last leader was lost; 0: none was known

	// Owned by the append loop.
	responses []*pb.Message // reused
	released  uint64        // the value of durable up to which files were removed

	// Owned by the apply loop.
	applier  *Applier[R]
	commits  *commitFile
	messages []*pb.Message // reused
	done     []Applied     // reused

	mu struct {
		sync.Mutex
		in     inbox[R]
		closed bool
	}
}

// inbox is the input that waits for the raft loop.
type inbox[R any] struct {
	proposals   []*request[R]
	barriers    []*request[R]
	confChanges []*request[R]
	transfers   []*request[R]
	messages    []*pb.Message
	reports     []report
	appended    []*pb.Message
	applied     []Applied
}

// report is the argument of ReportUnreachable, ReportSnapshot or ReportEnded.
type report struct {
	id           uint64
	snapshot, ok bool
	ended        bool
}

// messagesMax is how many messages from other members the inbox holds. Raft repeats
// those that are dropped.
const messagesMax = 8192

// Open opens the log of a state machine. If a crash has interrupted the restore of a
// snapshot, it restores the snapshot again. The caller must call Run, which closes
// the log.
func Open[R any](machine Machine[R], o Options[R]) (*Replica[R], error) {
	o = o.withDefaults()
	applied, durable := machine.Applied()
	if applied != durable {
		return nil, fmt.Errorf("replica: the state is at %d but durable only up to %d: it was not just opened", applied, durable)
	}
	members, err := decodeMembers(machine.Configuration())
	if err != nil {
		return nil, err
	}
	o.Log.Applied, o.Log.Configuration = applied, members
	log, err := raftlog.Open(o.Log)
	if err != nil {
		return nil, err
	}
	if o.ForceNew != nil {
		dropped, err := forceNew(log, o.ID, o.ForceNew)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("replica: remove all other members: %w", err), log.Close())
		}
		if o.Logger != nil && len(dropped) > 0 {
			o.Logger.Warn("removed all other members from the cluster", "removed", fmt.Sprintf("%x", dropped))
		}
	}
	r, err := open(machine, o, log, applied)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return r, nil
}

func open[R any](machine Machine[R], o Options[R], log *raftlog.Log, applied uint64) (*Replica[R], error) {
	snapshot, err := log.Snapshot()
	if err != nil {
		snapshot = &pb.Snapshot{} // this member waits for its first snapshot
	}
	meta := snapshot.GetMetadata()
	at := Mark{Index: meta.GetIndex(), Term: meta.GetTerm(), Configuration: meta.GetConfState()}
	if at.Configuration == nil {
		at.Configuration = &pb.ConfState{}
	}

	r := &Replica[R]{
		o: o, log: log, machine: machine, metrics: newMetrics(o.Metrics),
		pending:  newPending[R](o.ID, log.Incarnation()),
		wake:     make(chan struct{}, 1),
		restored: make(chan struct{}, 1),
		logTasks: make(chan logTask, 1),
		appends:  newQueue[*pb.Message](),
		applies:  newQueue[applyJob](),
		commits:  newCommitFile(o.Log.WAL),
	}
	r.SetWaiting(o.WaitingMax, o.WaitingBytes)
	r.applier = newApplier(machine, o.Accepted, r.pending, at)
	r.applier.latency = o.Latency
	if at.Index > applied {
		if err := r.applier.Restore(snapshot); err != nil {
			return nil, err
		}
	}
	r.durable.Store(at.Index)
	r.coreMu.Lock()

	o.Core.ID, o.Core.Incarnation = o.ID, log.Incarnation()
	o.Core.Storage, o.Core.Applied = withCommit{log, r.commits.read(log)}, at.Index
	o.Core.differsFromDropped = log.DiffersFromDropped
	if r.core, err = NewCore(o.Core); err != nil {
		return nil, fmt.Errorf("replica: start raft: %w", err)
	}
	r.loop.recovery = newRecovery(r.core)
	r.loop.recovery.commitLost = r.commits.lost
	r.publish(true)
	r.registerStatus()
	return r, nil
}

// Status returns the current status.
func (r *Replica[R]) Status() *Status { return r.status.Load() }

// Ticks returns how many ticks the Raft loop has processed.
func (r *Replica[R]) Ticks() uint64 { return r.ticks.Load() }

// TicksSinceElection returns for how many ticks the current leader has been known.
func (r *Replica[R]) TicksSinceElection() uint64 { return r.ticks.Load() - r.leaderSince.Load() }

// TicksWithoutLeader returns for how many ticks there was no leader before the current one. It is zero
// without a leader, and if this member had not known an earlier one since its start.
func (r *Replica[R]) TicksWithoutLeader() uint64 { return r.leaderless.Load() }

// Propose proposes a command and returns its result once it is committed and
// applied here. The command must not change until Propose returns. Notes are further
// commands whose results are ignored; they become part of the same entry.
//
// A proposal that is lost in a change of leader is proposed again. One that is
// lost on the way to a leader that stays is not noticed: without TimeoutTicks,
// ctx should have a deadline. After an error other than TooManyRequests the
// command may still be executed.
func (r *Replica[R]) Propose(ctx context.Context, command []byte, notes ...[]byte) (R, error) {
	w := newSingleWaiter[R](ctx)
	r.ProposeAll(w, append([][]byte{command}, notes...))
	return w.wait()
}

// ProposeAll proposes independent commands, passes their results to w, and does not
// block. The commands must not change from now on.
func (r *Replica[R]) ProposeAll(w Waiter[R], commands [][]byte) {
	q := r.admit(w, commands)
	if q == nil {
		return
	}
	r.mu.Lock()
	if r.mu.closed {
		r.mu.Unlock()
		r.pending.release(q)
		q.finish(nil, fault.Stopped)
		return
	}
	first := len(r.mu.in.proposals) == 0
	if first {
		q.queued = r.o.Latency.Now()
	}
	r.mu.in.proposals = append(r.mu.in.proposals, q)
	r.mu.Unlock()
	if first {
		r.tryRound()
	}
}

// SetWaiting changes the options WaitingMax and WaitingBytes.
func (r *Replica[R]) SetWaiting(commands int, bytes int64) {
	r.waitingMax.Store(int64(commands))
	r.waitingBytes.Store(bytes)
}

// admit counts commands as pending and returns a request for them. Commands beyond
// the limits fail; if all do, it returns nil.
func (r *Replica[R]) admit(w Waiter[R], commands [][]byte) *request[R] {
	n, size := 0, 0
	if status := r.status.Load(); status.Commit <= status.Applied+r.o.UnappliedMax {
		n, size = r.pending.admit(commands, r.waitingMax.Load(), r.waitingBytes.Load())
	}
	for i := n; i < len(commands); i++ {
		w.Fail(i, fault.TooManyRequests)
	}
	if n == 0 {
		return nil
	}
	q := r.newRequest(w, n, r.metrics.failed)
	q.commands, q.bytes = commands[:n], size
	return q
}

// Configure proposes a membership change together with the command in its
// context, and returns the command's result once both are applied here. If the
// result is not Accepted, the membership has not changed. Otherwise it is like
// Propose.
func (r *Replica[R]) Configure(ctx context.Context, change *pb.ConfChangeV2) (R, error) {
	w := newSingleWaiter[R](ctx)
	r.configure(w, change)
	return w.wait()
}

func (r *Replica[R]) configure(w *singleWaiter[R], change *pb.ConfChangeV2) {
	q := r.admit(w, [][]byte{change.Context})
	if q == nil {
		return
	}
	q.change = change
	if !r.enqueueAndWake(func(in *inbox[R]) { in.confChanges = append(in.confChanges, q) }) {
		r.pending.release(q)
		q.finish(nil, fault.Stopped)
	}
}

// Barrier returns when everything that was committed in the cluster before the
// call is applied here.
func (r *Replica[R]) Barrier(ctx context.Context) error {
	w := newSingleWaiter[R](ctx)
	r.BarrierAll(w, 1)
	_, err := w.wait()
	return err
}

// BarrierAll is Barrier for n calls at once. It notifies w, and does not block.
func (r *Replica[R]) BarrierAll(w Waiter[R], n int) {
	over := max(0, min(int64(n), r.reads.Add(int64(n))-r.waitingMax.Load()))
	if over > 0 {
		r.reads.Add(-over)
		for ; over > 0; over-- {
			n--
			w.Fail(n, fault.TooManyRequests)
		}
	}
	if n == 0 {
		return
	}
	q := r.newRequest(w, n, r.metrics.failedReads)
	q.reads = &r.reads
	r.mu.Lock()
	if r.mu.closed {
		r.mu.Unlock()
		q.finish(nil, fault.Stopped)
		return
	}
	r.mu.in.barriers = append(r.mu.in.barriers, q)
	first := len(r.mu.in.barriers) == 1
	r.mu.Unlock()
	if first {
		r.tryRound()
	}
}

// TransferLeader transfers leadership to a voter and returns when that member
// leads. It fails unless this member is the leader and the voter's traits allow it to lead.
func (r *Replica[R]) TransferLeader(ctx context.Context, to uint64) error {
	w := newSingleWaiter[R](ctx)
	r.transferLeader(w, to)
	_, err := w.wait()
	return err
}

func (r *Replica[R]) transferLeader(w Waiter[R], to uint64) {
	q := r.newRequest(w, 1, nil)
	q.transferee = to
	if !r.enqueueAndWake(func(in *inbox[R]) { in.transfers = append(in.transfers, q) }) {
		q.finish(nil, fault.Stopped)
	}
}

// Step processes a message from another member. It does not block. The data of a
// MsgSnap must be durable, and ready for Machine.Restore.
func (r *Replica[R]) Step(m *pb.Message) {
	r.enqueueAndWake(func(in *inbox[R]) { in.addMessage(m) })
}

// Receive is Step for a goroutine that reads from the network. It saves a wake-up by processing
// the message itself, so the caller must hold no lock that Transport.Send needs.
func (r *Replica[R]) Receive(m *pb.Message) {
	r.enqueueAndRun(func(in *inbox[R]) { in.addMessage(m) })
}

func (in *inbox[R]) addMessage(m *pb.Message) {
	if len(in.messages) < messagesMax {
		in.messages = append(in.messages, m)
	}
}

// ReportUnreachable reports that messages to a member were lost.
func (r *Replica[R]) ReportUnreachable(id uint64) {
	r.enqueueAndWake(func(in *inbox[R]) { in.reports = append(in.reports, report{id: id}) })
}

// ReportSnapshot reports whether a snapshot was sent to a member.
func (r *Replica[R]) ReportSnapshot(id uint64, ok bool) {
	r.enqueueAndWake(func(in *inbox[R]) { in.reports = append(in.reports, report{id: id, snapshot: true, ok: ok}) })
}

// ReportEnded reports that the process of a member has ended. If a quorum reports
// this of the leader, another one is elected at once.
func (r *Replica[R]) ReportEnded(id uint64) {
	r.enqueueAndWake(func(in *inbox[R]) { in.reports = append(in.reports, report{id: id, ended: true}) })
}

// enqueueAndWake changes the inbox and wakes the raft loop. It returns false if the
// replica has stopped.
func (r *Replica[R]) enqueueAndWake(change func(*inbox[R])) bool {
	open := r.enqueue(change)
	if open {
		r.notify()
	}
	return open
}

// enqueueAndRun changes the inbox and runs a round, unless the replica has stopped.
func (r *Replica[R]) enqueueAndRun(change func(*inbox[R])) {
	if r.enqueue(change) {
		r.tryRound()
	}
}

// enqueue changes the inbox. It returns false if the replica has stopped.
func (r *Replica[R]) enqueue(change func(*inbox[R])) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mu.closed {
		change(&r.mu.in)
	}
	return !r.mu.closed
}

func (r *Replica[R]) notify() {
	select {
	case r.wake <- struct{}{}:
	default: // a wake-up is pending
	}
}

// tryRound runs a round of the raft loop in this goroutine, which takes less time
// than to wake the loop. If another goroutine is running a round, it may have
// read the inbox already, so the loop is woken instead.
func (r *Replica[R]) tryRound() {
	if !r.coreMu.TryLock() {
		r.notify()
		return
	}
	r.round(false)
	r.coreMu.Unlock()
}

func (r *Replica[R]) newRequest(w Waiter[R], count int, failures *metric.Counter) *request[R] {
	q := &request[R]{waiter: w, count: count, failures: failures, startTick: r.ticks.Load()}
	q.mu.open = count
	return q
}

// timeoutError returns the error for a call that started at a tick and had no
// result in time. It never says that a command was not executed (I11).
func (r *Replica[R]) timeoutError(start uint64) error {
	// If the leader has changed since, or shortly before, the proposal may have
	// been lost with the earlier one.
	elected, election := r.leaderSince.Load(), uint64(r.o.Core.ElectionTicks)
	if elected > start && elected < start+2*election {
		return fault.TimeoutLeaderFail
	}
	status := r.status.Load()
	switch status.Leader {
	case 0:
		return fault.Timeout
	case status.ID:
		if !quorumConnected(status.Voters, status.ID, r.o.Connected) {
			return fault.TimeoutConnectionLost
		}
	default:
		if !r.o.Connected(status.Leader) {
			return fault.TimeoutConnectionLost
		}
	}
	return fault.Timeout
}

// publish updates the status and the metrics.
func (r *Replica[R]) publish(all bool) {
	next := r.core.Status(all)
	next.Recovery = r.loop.recovery.state
	next.interruptions, next.freezes = r.loop.interruptions, r.loop.freezes
	next.electionTimeout = r.electionTimeout()
	prev := r.status.Load()
	if prev == nil || prev.Recovery != next.Recovery {
		next.recoveryChanged = make(chan struct{})
		if prev != nil {
			defer close(prev.recoveryChanged)
		}
	} else {
		next.recoveryChanged = prev.recoveryChanged
	}
	switch hadNoLeader := prev != nil && prev.Leader == 0; {
	case next.Leader == 0 && hadNoLeader:
		next.LeaderLost, next.leaderFound = prev.LeaderLost, prev.leaderFound
	case next.Leader == 0:
		next.LeaderLost, next.leaderFound = time.Now(), make(chan struct{})
	case hadNoLeader:
		defer close(prev.leaderFound)
	}
	if prev != nil {
		if !all && next.Role == Leader && prev.Role == Leader && prev.Term == next.Term {
			next.Progress, next.Transferee, next.Successor = prev.Progress, prev.Transferee, prev.Successor
		}
		if next.Term == prev.Term && next.Leader == prev.Leader && next.Role == prev.Role && next.Recovery == prev.Recovery &&
			next.Commit == prev.Commit && next.Applied == prev.Applied && !all && next.SlowReads == prev.SlowReads &&
			slices.Equal(next.Voters, prev.Voters) && slices.Equal(next.Learners, prev.Learners) && slices.Equal(next.Outgoing, prev.Outgoing) {
			return
		}
	}
	r.status.Store(&next)
	if prev == nil || prev.Role != next.Role || prev.Term != next.Term {
		r.o.LeadershipChanged(next.leadingTerm())
	}

	r.metrics.pending.Set(r.pending.commands.Load())
	firstLeader := prev == nil && next.Leader != 0
	leaderChanged := prev != nil && prev.Leader != next.Leader
	if firstLeader || leaderChanged {
		switch {
		case r.o.Logger == nil:
		case next.Leader == 0:
			r.o.Logger.Info("no leader", "term", next.Term)
		default:
			r.o.Logger.Info("leader changed", "leader", fmt.Sprintf("%x", next.Leader), "term", next.Term)
		}
		now := r.ticks.Load()
		switch {
		case next.Leader == 0:
			r.lostAt = now
			r.leaderless.Store(0)
		case prev != nil && prev.Leader != 0:
			r.leaderless.Store(1) // no gap was observed, so count a single tick
		case r.lostAt > 0:
			r.leaderless.Store(max(1, now-r.lostAt))
		}
		if next.Leader != 0 {
			r.leaderSince.Store(now)
			r.metrics.leaderChanges.Inc()
		}
	}
	if prev != nil {
		r.metrics.slowReads.Add(next.SlowReads - prev.SlowReads)
		r.metrics.dropped.Add(next.Dropped - prev.Dropped)
	}
}

// Pending returns the number of commands that wait for their result.
func (r *Replica[R]) Pending() int64 { return r.pending.commands.Load() }

// leadingTerm returns the term in which this member leads, or 0.
func (s *Status) leadingTerm() uint64 {
	if s.Role == Leader {
		return s.Term
	}
	return 0
}
