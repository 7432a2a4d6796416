package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/latency"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// appendsInFlightMax is how many appends may be in flight when proposals are
// taken: one that the disk is writing, and one that is ready when the disk is
// free. Proposals that arrive in the meantime become one entry.
//
// Entries of other members also cause appends and are not limited, so there may never
// be that few. Local proposals therefore also have a turn after each write of the disk.
const appendsInFlightMax = 2

// loopState is the state of the raft loop between its rounds.
type loopState[R any] struct {
	in       inbox[R] // input of the current round
	work     Work
	commands [][]byte  // reused
	ticked   time.Time // last tick

	term           uint64        // term of the last applied entry
	backlog        []*request[R] // proposals that were lost and have to be proposed again
	confChanges    []*request[R] // not proposed yet
	confChangeTick uint64        // when the next one may be proposed
	transfers      []*request[R]
	openReads      []readRound[R] // rounds awaiting their read index, oldest first
	confirmedReads []readRound[R] // rounds waiting for their read index to be applied

	recovery   recovery
	mayPropose bool // the disk has finished an append since this member last proposed

	interruptions uint64 // see Status.Interruptions
	freezes       freezes

	appendTick uint64 // tick of the last append
	unmarked   bool   // no idleMarker has followed the last append
}

// readRound holds the reads that wait for a round of the core.
type readRound[R any] struct {
	round, index uint64
	requests     []*request[R]
}

// raftLoop runs a round at each tick, and when tryRound has found the core
// locked. It never waits for the disk or the state machine.
func (r *Replica[R]) raftLoop(ctx context.Context) {
	defer r.appends.close()
	defer r.applies.close()
	ticker := time.NewTicker(r.o.Tick)
	defer ticker.Stop()
	r.loop.ticked = time.Now()
	delay := simhook.DelayOf(ctx)

	if r.core.isOnlyVoter() {
		r.core.Campaign()
	}
	for ticked := true; ; {
		r.round(ticked)
		r.coreMu.Unlock()
		select {
		case <-ctx.Done():
			r.coreMu.Lock()
			return
		case <-r.wake:
			r.coreMu.Lock()
			ticked = false
		case now := <-ticker.C:
			delay(simhook.AfterTimer)
			r.coreMu.Lock()
			r.tick(now)
			ticked = true
		}
	}
}

func (r *Replica[R]) tick(now time.Time) {
	l := &r.loop
	if late := 2 * r.o.Tick * time.Duration(r.o.Core.HeartbeatTicks); now.Sub(l.ticked) > late && r.core.role == raft.StateLeader {
		r.metrics.lateHeartbeats.Inc()
	}
	if late := time.Since(l.ticked) - r.o.Tick; late > r.o.Tick/2 {
		r.o.Latency.Late(late)
	}
	// Before the first tick, the member has not been in contact with a leader either.
	if first := l.freezes.due.IsZero(); l.freezes.tick(r.o.Tick) > r.electionTimeout() || first || !r.core.leaderActive() {
		l.interruptions++
	}
	l.ticked = now
	r.core.Tick()
	r.log.Replicated(r.core.replicated)
	l.recovery.tick(r.core)
	n := r.ticks.Add(1)
	r.expireRequests(n)
	r.finishLookaheads(n)
	if l.unmarked && n-l.appendTick >= uint64(r.o.Core.ElectionTicks) {
		l.unmarked = false
		r.appends.put(idleMarker)
	}
}

func (r *Replica[R]) electionTimeout() time.Duration {
	return r.o.Tick * time.Duration(r.o.Core.ElectionTicks)
}

// round processes the inbox, starts the work that follows from it, and publishes the status.
func (r *Replica[R]) round(ticked bool) {
	l := &r.loop
	r.takeInbox()

	for _, m := range l.in.appended {
		r.core.AppendDone(m)
		l.mayPropose = true
		if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
			r.pending.markUncertain(s.GetMetadata().GetTerm())
			r.reproposeBefore(s.GetMetadata().GetTerm())
		}
	}
	if len(l.in.applied) > 0 {
		r.log.Await(r.core.Awaited(r.o.Connected))
	}
	for _, a := range l.in.applied {
		r.core.ApplyDone(a.Message, a.Changes)
		r.log.Applied(a.At)
		r.reproposeBefore(a.At.Term)
	}
	for _, m := range l.in.messages {
		r.core.Step(m)
	}
	for _, report := range l.in.reports {
		switch {
		case report.snapshot:
			r.core.ReportSnapshot(report.id, report.ok)
		case report.ended:
			r.core.ProcessEnded(report.id)
		default:
			r.core.ReportUnreachable(report.id)
		}
	}
	l.confChanges = append(l.confChanges, l.in.confChanges...)
	r.startTransfers()
	if len(l.in.barriers) > 0 {
		r.startRead(l.in.barriers)
	}

	// Proposals come second: the input may have made room for them.
	r.dispatch()
	if r.propose() {
		r.dispatch()
	}
	if l.recovery.needsRead(r.core) {
		l.recovery.round = r.startRead(nil)
		r.dispatch()
	}
	l.recovery.update(r.core)
	r.publish(ticked) // before calls end, since their callers may read the status next
	r.finishReads()
	r.finishTransfers()
}

// reproposeBefore is called with the term of an applied entry. Batches of earlier
// terms can no longer commit (C4), so they are proposed again. If a restored
// snapshot may contain a batch, its result is unknown and it fails.
func (r *Replica[R]) reproposeBefore(term uint64) {
	l := &r.loop
	if term <= l.term {
		return
	}
	l.term = term
	for _, b := range r.pending.takeBefore(term) {
		switch {
		case b.uncertain:
			r.pending.release(b.requests...)
			for _, q := range b.requests {
				q.timeOut(fault.TimeoutConnectionLost)
			}
		case b.requests[0].change != nil:
			l.confChanges = append(l.confChanges, b.requests...)
		default:
			l.backlog = append(l.backlog, b.requests...)
		}
		r.pending.recycle(b)
	}
}

// takeInbox takes the inbox, except for the proposals.
func (r *Replica[R]) takeInbox() {
	in := &r.loop.in
	truncate(&in.barriers)
	truncate(&in.confChanges)
	truncate(&in.transfers)
	truncate(&in.messages)
	truncate(&in.reports)
	truncate(&in.appended)
	truncate(&in.applied)
	r.mu.Lock()
	defer r.mu.Unlock()
	in.barriers, r.mu.in.barriers = r.mu.in.barriers, in.barriers
	in.confChanges, r.mu.in.confChanges = r.mu.in.confChanges, in.confChanges
	in.transfers, r.mu.in.transfers = r.mu.in.transfers, in.transfers
	in.messages, r.mu.in.messages = r.mu.in.messages, in.messages
	in.reports, r.mu.in.reports = r.mu.in.reports, in.reports
	in.appended, r.mu.in.appended = r.mu.in.appended, in.appended
	in.applied, r.mu.in.applied = r.mu.in.applied, in.applied
}

func truncate[T any](s *[]T) {
	clear(*s)
	*s = (*s)[:0]
}

// dispatch starts the core's work.
func (r *Replica[R]) dispatch() {
	l := &r.loop
	w := &l.work
	r.core.Work(w)
	if len(w.Messages) > 0 {
		r.o.Transport.Send(w.Messages)
	}
	if len(w.Appends) > 0 {
		l.appendTick, l.unmarked = r.ticks.Load(), true
		r.passed(latency.Replicate, w.Appends)
		r.appends.put(w.Appends...)
	}
	r.passed(latency.Quorum, w.Applies)
	for _, m := range w.Applies {
		r.applies.put(applyJob{message: m})
	}
	for _, done := range w.Reads {
		must(len(l.openReads) > 0 && l.openReads[0].round == done.Round, "C1: rounds are answered in order")
		l.openReads[0].index = done.Index
		l.recovery.readDone(done)
		l.confirmedReads = append(l.confirmedReads, l.openReads[0])
		l.openReads = l.openReads[1:]
	}
	clear(w.Messages)
	clear(w.Appends)
	clear(w.Applies)
}

// passed records that the entries of messages have left a stage.
func (r *Replica[R]) passed(s latency.Stage, messages []*pb.Message) {
	if len(messages) == 0 || r.o.Latency == nil {
		return
	}
	now := r.o.Latency.Now()
	for _, m := range messages {
		if n := len(m.Entries); n > 0 {
			r.o.Latency.Passed(s, m.Entries[0].GetIndex(), m.Entries[n-1].GetIndex(), now)
		}
	}
}

// propose combines all pending proposals into entries, unless enough appends are in
// flight or there is no leader. It reports whether it has proposed anything.
func (r *Replica[R]) propose() bool {
	l := &r.loop
	if !r.core.CanPropose() {
		return false
	}
	proposed := r.proposeConfChange()
	if r.core.EntryAppendsInFlight() >= appendsInFlightMax && !l.mayPropose {
		return proposed
	}

	in := &l.in
	truncate(&in.proposals)
	r.mu.Lock()
	in.proposals, r.mu.in.proposals = r.mu.in.proposals, in.proposals
	r.mu.Unlock()
	proposals := in.proposals
	if len(l.backlog) > 0 {
		proposals = append(l.backlog, proposals...)
		l.backlog = nil
	}
	if len(proposals) == 0 {
		return proposed
	}
	l.mayPropose = false
	queued, now := latency.Moment(0), r.o.Latency.Now()
	for len(proposals) > 0 {
		b := r.pending.newBatch()
		l.commands = l.commands[:0]
		size, n := 0, 0
		for _, q := range proposals {
			if n > 0 && size+q.bytes > r.o.BatchBytes {
				break
			}
			n++
			if q.ended() {
				r.pending.release(q)
				continue
			}
			size += q.bytes
			if queued == 0 {
				queued = q.queued
			}
			b.requests = append(b.requests, q)
			l.commands = append(l.commands, q.commands...)
		}
		if len(b.requests) == 0 {
			proposals = proposals[n:]
			continue
		}
		id, term, err := r.core.Propose(l.commands)
		if err != nil {
			// It is in no log (C3), so a later round may propose it again.
			l.backlog = append(append(l.backlog, b.requests...), proposals[n:]...)
			r.pending.recycle(b)
			break
		}
		r.metrics.entryCommands.Observe(float64(len(l.commands)))
		b.id, b.term, b.tick = id, term, r.ticks.Load()
		b.queued, b.proposed = cmp.Or(queued, now), now
		r.pending.add(b)
		proposals = proposals[n:]
		proposed = true
	}
	clear(l.commands)
	return proposed
}

// proposeConfChange proposes the next membership change. Raft allows one at a time.
func (r *Replica[R]) proposeConfChange() bool {
	l := &r.loop
	for len(l.confChanges) > 0 {
		q := l.confChanges[0]
		if q.ended() {
			r.pending.release(q)
			l.confChanges = l.confChanges[1:]
			continue
		}
		if r.core.ConfChangePending() || r.ticks.Load() < l.confChangeTick {
			return false
		}
		id, term, err := r.core.Configure(q.change)
		if err != nil {
			l.confChangeTick = r.ticks.Load() + 1 // it is in no log (C3)
			return false
		}
		l.confChanges = l.confChanges[1:]
		b := r.pending.newBatch()
		b.requests = append(b.requests, q)
		b.id, b.term, b.tick = id, term, r.ticks.Load()
		r.pending.add(b)
		return true
	}
	return false
}

// startRead adds reads to the core's next round, and returns its number.
func (r *Replica[R]) startRead(requests []*request[R]) uint64 {
	l := &r.loop
	round := r.core.ReadIndex()
	if n := len(l.openReads); n > 0 && l.openReads[n-1].round == round {
		l.openReads[n-1].requests = append(l.openReads[n-1].requests, requests...)
		return round
	}
	l.openReads = append(l.openReads, readRound[R]{round: round, requests: slices.Clone(requests)})
	return round
}

// finishReads ends the reads whose index is applied.
func (r *Replica[R]) finishReads() {
	l := &r.loop
	n := 0
	for _, read := range l.confirmedReads {
		if read.index > r.core.applied {
			break // the indexes of later rounds are not lower
		}
		for _, q := range read.requests {
			q.finish(nil, nil)
		}
		n++
	}
	if n > 0 {
		clear(l.confirmedReads[:n])
		l.confirmedReads = l.confirmedReads[n:]
	}
}

func (r *Replica[R]) startTransfers() {
	for _, q := range r.loop.in.transfers {
		switch status := r.Status(); {
		case status.Role != Leader:
			q.finish(nil, fault.NotLeader)
		case !slices.Contains(status.Voters, q.transferee), !r.o.Core.Traits(q.transferee).MayLead():
			q.finish(nil, fault.BadTransferee)
		default:
			r.core.TransferLeader(q.transferee)
			r.loop.transfers = append(r.loop.transfers, q)
		}
	}
}

// finishTransfers ends the transfers that have succeeded or failed.
func (r *Replica[R]) finishTransfers() {
	l := &r.loop
	if len(l.transfers) == 0 {
		return
	}
	status := r.core.Status(true)
	rest := l.transfers[:0]
	for _, q := range l.transfers {
		switch {
		case status.Leader == q.transferee:
			q.finish(nil, nil)
		case status.Leader == status.ID && status.Transferee != q.transferee:
			q.finish(nil, fault.Timeout) // raft aborts a transfer after an election timeout
		case status.Leader != 0 && status.Leader != status.ID:
			q.finish(nil, fault.LeaderChanged)
		case q.ended():
		default:
			rest = append(rest, q)
		}
	}
	clear(l.transfers[len(rest):])
	l.transfers = rest
}

// expireRequests fails the calls that have timed out or were canceled, and
// removes the requests that have ended.
func (r *Replica[R]) expireRequests(tick uint64) {
	l := &r.loop
	check := func(q *request[R]) {
		switch {
		case r.o.TimeoutTicks > 0 && tick > q.startTick+r.o.TimeoutTicks:
			q.timeOut(r.timeoutError(q.startTick))
		case tick > q.startTick+1: // most requests end earlier, so their contexts are not checked
			q.failCanceled(func(err error) error {
				if errors.Is(err, context.Canceled) {
					return fault.RequestCanceled
				}
				return r.timeoutError(q.startTick)
			})
		}
	}
	r.pending.sweep(tick, check)
	open := func(requests []*request[R], commands bool) []*request[R] {
		rest := requests[:0]
		for _, q := range requests {
			check(q)
			if !q.ended() {
				rest = append(rest, q)
			} else if commands {
				r.pending.release(q)
			}
		}
		clear(requests[len(rest):])
		return rest
	}
	l.backlog = open(l.backlog, true)
	l.confChanges = open(l.confChanges, true)
	l.transfers = open(l.transfers, false)
	for i := range l.openReads {
		l.openReads[i].requests = open(l.openReads[i].requests, false)
	}
	for i := range l.confirmedReads {
		l.confirmedReads[i].requests = open(l.confirmedReads[i].requests, false)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.in.proposals = open(r.mu.in.proposals, true)
}
