//go:build process

package sim

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/consensus/leader"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// coroutine is a call of the real code that may block. It runs until it blocks in
// await, and continues when the simulation resumes it.
type coroutine struct {
	next  func() (struct{}, bool)
	yield func(struct{}) bool
	ready func() bool // it can continue; nil: it is about to
}

// startCoroutine starts a call that may block.
func (m *member) startCoroutine(do func()) {
	t := &coroutine{}
	t.next, _ = iter.Pull(func(yield func(struct{}) bool) {
		t.yield = yield
		do()
	})
	m.coroutines = append(m.coroutines, t)
	m.later(0, func() { m.runCoroutine(t) })
}

func (m *member) runCoroutine(t *coroutine) {
	m.running = t
	if _, more := t.next(); !more {
		m.coroutines = slices.DeleteFunc(m.coroutines, func(o *coroutine) bool { return o == t })
	}
	m.running = nil
}

// await blocks the running coroutine until ready returns true or ctx ends.
func (m *member) await(ctx context.Context, ready func() bool) {
	over := func() bool { return ctx.Err() != nil || ready() }
	if over() {
		return
	}
	t := m.running
	t.ready = over
	t.yield(struct{}{})
}

// resumeCoroutines resumes the coroutines that are ready, a little later.
func (m *member) resumeCoroutines() {
	for _, t := range m.coroutines {
		if t.ready != nil && t.ready() {
			t.ready = nil
			m.later(time.Duration(m.w.leading.IntN(300))*time.Microsecond, func() { m.runCoroutine(t) })
		}
	}
}

// endCoroutines cancels all calls of a process that ends.
func (m *member) endCoroutines() {
	m.cancel()
	for len(m.coroutines) > 0 {
		m.runCoroutine(m.coroutines[0])
	}
}

// clock returns the time on the member's clock, which runs fast or slow, and jumps.
func (m *member) clock() time.Duration {
	return m.elapsed + (m.w.now-m.since)*100/time.Duration(m.rate)
}

// setRate changes the interval between ticks of the clock, in percent.
func (m *member) setRate(rate int) {
	m.elapsed, m.since = m.clock(), m.w.now
	m.rate = rate
}

// clocks returns the time on all clocks.
func (w *world) clocks() []time.Duration {
	all := make([]time.Duration, len(w.members))
	for i, m := range w.members {
		all[i] = m.clock()
	}
	return all
}

var _ interface {
	leader.Cluster
	leader.Clock
} = leaderCluster{}

// leaderCluster implements leader.Cluster and leader.Clock for the leader's tasks
// of a member.
type leaderCluster struct{ *member }

func (h leaderCluster) Now() time.Time { return time.Unix(0, 0).Add(h.clock()) }

func (h leaderCluster) Wait(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	end := h.clock() + d
	if end < d { // never
		end = d
	}
	h.wakeAt(end)
	h.await(ctx, func() bool {
		select {
		case <-wake:
			return true
		default:
			return h.clock() >= end
		}
	})
}

// wakeAt resumes coroutines when the clock shows a time, even if its rate changes
// or it jumps.
func (m *member) wakeAt(at time.Duration) {
	const far = time.Hour
	if left := at - m.clock(); left < far {
		m.later(max(0, left)*time.Duration(m.rate)/100+1, func() {
			m.resumeCoroutines()
			if m.clock() < at {
				m.wakeAt(at)
			}
		})
	}
}

func (h leaderCluster) View() *state.View { return h.state.View() }

func (h leaderCluster) Barrier(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	wait := h.step.Barrier()
	h.scheduleRound()
	h.await(ctx, func() bool {
		_, _, there := wait.Outcome()
		return there
	})
	if ctx.Err() != nil {
		wait.Cancel()
		return ctx.Err()
	}
	_, err, _ := wait.Outcome()
	if err == nil && h.running == h.leaderTask.coroutine {
		h.w.oracle.observeLeader(h.member)
	}
	return err
}

func (h leaderCluster) lookahead(ctx context.Context) (commands [][]byte, err error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	wait, unapplied := h.step.Lookahead()
	h.scheduleRound()
	h.await(ctx, func() bool {
		_, _, there := wait.Outcome()
		return there
	})
	if ctx.Err() != nil {
		wait.Cancel()
		return nil, ctx.Err()
	}
	for _, command := range unapplied() {
		h.w.mark("renewal ahead of the apply loop")
		commands = append(commands, command[min(numberBytes, len(command)):])
	}
	_, err, _ = wait.Outcome()
	return commands, err
}

// Propose proposes a command of the leader's tasks.
func (h leaderCluster) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	if ctx.Err() != nil {
		return state.Outcome{}, ctx.Err()
	}
	w := h.w
	o := w.record(&client{w: w, id: 1001}, opExpire, h.member)
	o.decided, o.clock, o.clocks, o.term = true, h.clock(), w.clocks(), uint64(h.leaderTask.term)
	o.request = new(commandpb.LeaseExpireRequest)

	o.principal = state.Cluster
	at := 0
	if command[0] == 255 {
		_, size := binary.Uvarint(command[1:])
		at = 1 + size
	}
	switch state.Kind(command[at]) {
	case state.LeaseCheckpoint:
		o.kind, o.request = opCheckpoint, new(pb.LeaseCheckpointRequest)
	case state.Tree:
		q := parseExpiry(command[at+3:])
		o.kind, o.request = opNodeExpire, q
		for _, d := range q.Expired {
			if d.At > int64(o.clock) {
				w.fail("%v removes %v at %v of its clock", h.member, d, o.clock)
			}
		}
	}
	if o.kind != opNodeExpire {
		if err := proto.Unmarshal(command[at+3:], o.request); err != nil {
			w.fail("%v: %v", o, err)
		}
	}
	o.pending = h.step.Propose(append(o.number(), command...))
	h.watch(o)
	h.await(ctx, func() bool { return o.done })
	if !o.done {
		o.pending.Cancel()
		if !o.poll() {
			o.canceled = true
			o.finish(true, fault.RequestCanceled)
		}
	}
	return o.outcome, o.err
}

// leaderTask replaces the goroutine of leader.Leadership: it runs the tasks of
// one term at a time.
type leaderTask struct {
	term      state.Term // in which it was started
	coroutine *coroutine // nil: not running
	cancel    context.CancelFunc
}

// setLeadership is called with the term in which the member leads, or 0.
func (m *member) setLeadership(term uint64) {
	m.leadership.SetTerm(state.Term(term))
	m.leadingTerm = state.Term(term)
	if m.leaderTask.coroutine != nil && m.leaderTask.term != m.leadingTerm {
		pause := m.w.election() / 100
		if m.w.leading.IntN(4) == 0 {
			pause = m.w.election() // the processor is busy
		}
		end := m.leaderTask.cancel
		m.later(time.Duration(m.w.leading.Int64N(int64(pause))), func() {
			end()
			m.resumeCoroutines()
		})
	}
	m.startLeaderTasks()
}

func (m *member) startLeaderTasks() {
	if m.witness || !m.served.recovered || m.leaderTask.coroutine != nil || m.leadingTerm == 0 || !m.w.leases && !m.w.nodes && m.w.spare == 0 && !m.w.placement {
		return
	}
	term := m.leadingTerm
	ctx, end := context.WithCancel(m.ctx)
	if m.w.spare > 0 {
		m.startAutopilot(ctx, term)
	}
	if m.w.placement {
		m.startCoroutine(func() { _ = m.handover.Run(ctx, term) }) // returns when ctx ends
	}
	m.startCoroutine(func() {
		if err := m.deadlines.Run(ctx, term); err != nil && ctx.Err() == nil {
			m.w.fail("%v: deadlines: %v", m, err)
		}
	})
	m.startCoroutine(func() {
		if ctx.Err() == nil {
			if err := m.leases.Run(ctx, term); err != nil && ctx.Err() == nil {
				m.w.fail("%v: leases: %v", m, err)
			}
		}
		m.leaderTask.coroutine = nil
		if m.ctx.Err() == nil {
			m.startLeaderTasks()
		}
	})
	m.leaderTask = leaderTask{term, m.coroutines[len(m.coroutines)-1], end}
}

// keepAlive sends the renewal to the leader, and repeats it until it is answered
// or the client gives up.
func (o *op) keepAlive() {
	m, w := o.m, o.w
	if o.done {
		return
	}
	election := w.election()
	over := false
	again := func(pause time.Duration) {
		if !over {
			over = true
			m.later(pause, o.keepAlive)
		}
	}
	s := m.r.Status()
	to := w.member(s.Leader)
	if to == nil {
		again(w.tick)
		return
	}
	m.later(election, func() { again(0) })
	answered := func(ttl int64, err error) {
		switch {
		case over || o.done:
		case err != nil:
			again(w.tick)
		default:
			over = true
			o.renewed(ttl)
		}
	}
	if to == m {
		m.renew(o, election, answered)
		return
	}
	w.network.pass(m, to, func() {
		to.renew(o, election, func(ttl int64, err error) {
			w.network.pass(to, m, func() { answered(ttl, err) })
		})
	})
}

// renew renews a lease if this member leads.
func (m *member) renew(o *op, timeout time.Duration, respond func(ttl int64, err error)) {
	ctx, end := context.WithCancel(m.ctx)
	m.later(timeout, func() {
		end()
		m.resumeCoroutines()
	})
	id := o.request.(*pb.LeaseKeepAliveRequest).ID
	m.startCoroutine(func() {
		ttls, err := m.leases.Renew(ctx, []state.LeaseID{state.LeaseID(id)})
		m.w.oracle.observeRenewal(id)
		if m.ctx.Err() != nil {
			return
		}
		if err != nil {
			respond(0, err)
			return
		}
		respond(ttls[0], nil)
	})
}

// renewed checks the response to a renewal: the TTL, or 0 if the lease does not
// exist.
func (o *op) renewed(ttl int64) {
	w := o.w
	o.seen = ttl
	id := o.request.(*pb.LeaseKeepAliveRequest).ID
	l := w.oracle.leases[id]
	switch {
	case l == nil || l == o.lease && o.leaseGone:
		if ttl > 0 {
			w.fail("%v returned %d, but the lease does not exist", o, ttl)
		}
	case l == o.lease:
		if ttl == 0 && !l.gone {
			w.fail("%v returned that the lease does not exist, but it does", o)
		}
		if ttl > 0 {
			if ttl != l.ttl {
				w.fail("%v returned %d, want %d", o, ttl, l.ttl)
			}
			w.mark("lease renewed")
			if o.m.r.Status().Role != replica.Leader {
				w.mark("lease renewed through another member")
			}
			l.renewals = append(l.renewals, renewal{o.call, o.clocks})
			w.oracle.checkNotEarly(l)
		}
	}
	// If the lease was granted again in the meantime, the response may be about
	// either one.
	o.finish(false, nil)
}

// leaseHistory contains the renewals and the end of a lease.
type leaseHistory struct {
	id, ttl        int64
	renewals       []renewal
	expiresBy      time.Duration // if there are no faults
	checkpointUsed time.Duration // when a leader last started with its checkpoint
	expiry         *op           // the proposal that expired it
	again          bool          // there was an earlier lease with this ID
	gone           bool
}

// renewal is a time from which on a lease has its whole TTL.
type renewal struct {
	at     time.Duration
	clocks []time.Duration // on all clocks
}

// checkNotEarly checks that a lease has not expired too early. Since each
// renewal, the clock of the leader that expired it must have advanced by the TTL.
// Clocks are fast or slow, but each term has one clock, which starts after all
// renewals of earlier terms. If it has started with a checkpoint of another
// leader, it is enough that any clock has advanced that far.
//
// Up to the format 5, the expiry of an earlier lease with the same ID, which is on its way, ends the new one.
func (o *oracle) checkNotEarly(l *leaseHistory) {
	if l.expiry == nil || l.again && o.model.format < 6 {
		return
	}
	i := slices.Index(o.w.members, l.expiry.m)
	for _, p := range l.renewals {
		if i >= len(p.clocks) {
			continue // the member was added after the renewal
		}
		passed := l.expiry.clock - p.clocks[i]
		if p.at < l.checkpointUsed {
			for j := range min(len(p.clocks), len(l.expiry.clocks)) {
				passed = max(passed, l.expiry.clocks[j]-p.clocks[j])
			}
		}
		if ttl := time.Duration(l.ttl) * time.Second; passed < ttl {
			o.w.fail("lease %d with TTL %v expired %v after its grant or renewal at %v: %v", l.id, ttl, passed, p.at, l.expiry)
		}
	}
}

// observeLeases updates the leases after a committed operation.
func (o *oracle) observeLeases(x *op, refused bool) {
	w := o.w
	if refused {
		return
	}
	ended := func(id int64) {
		if l := o.leases[id]; l != nil && !l.gone {
			l.gone = true
			if x.decided {
				l.expiry = x
				w.mark("lease expired")
				if len(l.renewals) > 1 {
					w.mark("renewed lease expired")
				}
				if x.index > 0 && x.at != o.entries[len(o.entries)-1].term {
					w.mark("lease expired by the first entry of a term")
				}
				o.checkNotEarly(l)
			}
		}
	}
	switch q := x.request.(type) {
	case *pb.LeaseGrantRequest:
		o.leases[q.ID] = &leaseHistory{
			id: q.ID, ttl: q.TTL, renewals: []renewal{{w.now, w.clocks()}},
			expiresBy: w.now + time.Duration(q.TTL)*time.Second, again: o.leases[q.ID] != nil,
		}
	case *pb.LeaseRevokeRequest:
		ended(q.ID)
	case *commandpb.LeaseExpireRequest:
		for _, one := range q.Leases {
			if o.model.lease(one.ID) == nil { // else it was granted again
				ended(one.ID)
			} else {
				w.mark("expiry of an earlier lease skipped")
			}
		}
	case *pb.LeaseCheckpointRequest:
		for _, one := range q.Checkpoints {
			if one.Remaining_TTL == 0 {
				w.mark("lease checkpoint cleared")
			} else {
				w.mark("lease checkpoint written")
			}
		}
	}
}

// observeLeader is called when a new leader starts the timers of the leases, with
// some grace.
func (o *oracle) observeLeader(m *member) {
	w := o.w
	for one := range m.state.View().Leases() {
		left := one.Granted
		l := o.leases[int64(one.ID)]
		if one.Remaining != 0 {
			left = one.Remaining
			w.mark("lease checkpoint used")
			if l != nil {
				l.checkpointUsed = w.now
			}
		}
		if l != nil {
			l.expiresBy = w.now + time.Duration(left)*time.Second + w.election()
		}
	}
}

// observeRenewal is called when a lease may have been renewed.
func (o *oracle) observeRenewal(id int64) {
	if l := o.leases[id]; l != nil {
		l.expiresBy = max(l.expiresBy, o.w.now+time.Duration(l.ttl)*time.Second)
	}
}

// observeHeal is called when all clocks run at the right rate again.
func (o *oracle) observeHeal() {
	for _, l := range o.leases {
		l.expiresBy = o.w.now + time.Duration(l.ttl)*time.Second + o.w.election()
	}
}

// checkExpiry waits for the leases that have to expire soon, and checks that they
// do.
func (w *world) checkExpiry() {
	const soon = 15 * time.Second
	limit := w.now + soon
	margin := 4*w.election() + 2*time.Second // a pause, a commit, an election
	w.until(limit+margin, func() bool {
		waiting := false
		for _, l := range w.oracle.model.leases {
			life := w.oracle.leases[l.id]
			if w.now > life.expiresBy+margin {
				w.fail("lease %d with TTL %d s exists at %v, should have expired by %v", l.id, l.ttl, w.now, life.expiresBy)
			}
			waiting = waiting || life.expiresBy < limit
		}
		return !waiting
	})
	w.waitIdle()
}

func TestCheckNotEarly_NoticesEarlyExpiry(t *testing.T) {
	w := newWorld(1)
	m := w.members[0]
	second := func(n int64) time.Duration { return time.Duration(n) * time.Second }
	for name, c := range map[string]struct {
		fast                     int // percent of the time
		renewed, answered, ended int64
		noticed                  bool
	}{
		"on time":                   {100, 4, 5, 14, false},
		"without a renewal":         {100, 0, 0, 10, false},
		"early":                     {100, 4, 5, 13, true},
		"expired before the answer": {100, 4, 14, 13, true},
		"early, on a slow clock":    {50, 4, 5, 14, true},
		"on time, on a fast clock":  {200, 4, 5, 9, false},
		"renewed after it expired":  {100, 12, 13, 11, true},
	} {
		clocks := func(at int64) []time.Duration { return []time.Duration{second(at) * time.Duration(c.fast) / 100} }
		l := &leaseHistory{id: 1, ttl: 10, renewals: []renewal{{0, clocks(0)}}}
		end := func() { l.expiry = &op{m: m, w: w, client: &client{}, clock: clocks(c.ended)[0]} }
		noticed := func() (noticed bool) {
			defer func() { noticed = recover() != nil }()
			if c.ended < c.answered {
				end()
				w.oracle.checkNotEarly(l)
			}
			l.renewals = append(l.renewals, renewal{second(c.renewed), clocks(c.renewed)})
			w.oracle.checkNotEarly(l)
			end()
			w.oracle.checkNotEarly(l)
			return
		}()
		if noticed != c.noticed {
			t.Errorf("%s: noticed: %v", name, noticed)
		}
	}
}
