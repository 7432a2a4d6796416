package replica

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/kvorum/kvorum/internal/server/consensus/successor"
)

// handover is what a leader knows in order to pass leadership on.
type handover struct {
	followers    map[uint64]*follower // the other members, in this term
	commits      successor.Commits    // recent commit indexes in this term
	transferTick uint64               // when maybeTransfer last started a transfer; 0 if it never has
}

// follower is the progress of another member.
type follower struct {
	heardTick uint64 // tick of its last response; 0 if there was none
	match     uint64 // its match index as of the last tick
	movedTick uint64 // when it last had all entries, or was working on them
}

// appending is an append of entries that the disk has not finished.
type appending struct {
	tick      uint64 // when it was returned
	last      uint64 // its last entry
	overtaken uint64 // when the disk of another voter had finished it; 0: none has
}

func (e *election) follower(id uint64) *follower {
	f := e.handover.followers[id]
	if f == nil {
		f = &follower{movedTick: e.c.tick}
		e.handover.followers[id] = f
	}
	return f
}

// noteFollower records a response to this leader.
func (e *election) noteFollower(m *pb.Message) {
	c := e.c
	if c.role != raft.StateLeader || m.GetTerm() != c.term || !c.isMember(m.GetFrom()) {
		return
	}
	f := e.follower(m.GetFrom())
	f.heardTick = c.tick
	if waitsForDisk(m) {
		f.movedTick = c.tick
	}
}

// active reports whether a follower has responded within an election timeout.
func (e *election) active(f *follower) bool {
	return f.heardTick != 0 && e.c.tick-f.heardTick < e.timeout()
}

// caughtUp reports whether a voter or learner is active and caught up.
func (e *election) caughtUp(id, match uint64) bool {
	f := e.handover.followers[id]
	return f != nil && e.active(f) && e.handover.commits.CaughtUp(match)
}

// eachVoter calls visit for the other voters.
func (e *election) eachVoter(visit func(id uint64, f *follower, p tracker.Progress)) {
	e.c.node.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
		if id != e.c.o.ID && kind == raft.ProgressTypePeer {
			visit(id, e.follower(id), p)
		}
	})
}

func (e *election) tickFollowers() {
	c, h := e.c, &e.handover
	h.commits.Tick(c.commit, c.o.ElectionTicks)
	e.eachVoter(func(id uint64, f *follower, p tracker.Progress) {
		if p.Match > f.match && f.match != 0 {
			e.witness.leadTick = c.tick
		}
		if p.Match > f.match || p.Match >= c.lastIndex || p.State == tracker.StateSnapshot {
			f.movedTick = c.tick
		}
		f.match = p.Match
	})
}

// successor returns the voter that should take over from this leader now, if any.
func (e *election) successor() (successor.Candidate, bool) {
	var all []successor.Candidate
	e.eachVoter(func(id uint64, f *follower, p tracker.Progress) {
		one := successor.Candidate{ID: id, Traits: e.c.o.Traits(id), Match: p.Match, Behind: !e.caughtUp(id, p.Match)}
		one.Unreachable = one.Unreachable || !e.active(f) || p.Match == 0
		all = append(all, one)
	})
	return successor.Best(all)
}

// maybeTransfer transfers leadership if this member is a witness, and in two other cases. One is
// a disk that hangs, which followers do not notice because heartbeats are still sent. The other is that
// this member has applied its own removal. It does not simply step down then: the others may not know
// yet that the removal is committed, and may need its vote to find out, which raft refuses while its
// log is longer than theirs.
//
// These cannot be left to the leader's tasks, which decide all other hand-overs: a witness runs none,
// they start only after recovery, and what they propose waits for the disk.
func (e *election) maybeTransfer() {
	c, h := e.c, &e.handover
	leaves := c.o.Witness || !c.isVoter()
	if c.role != raft.StateLeader || (!leaves && len(c.appending) == 0) {
		return
	}
	to, ok := e.successor()
	hangs := e.diskHangs(to.Match)
	if !hangs && !leaves || !ok || (h.transferTick != 0 && c.tick-h.transferTick < e.timeout()) {
		return
	}
	if hangs {
		raftLogger{c.o.Logger}.Warningf("the disk has not finished a write of the log for an election timeout: member %x takes over", to.ID)
	}
	h.transferTick = c.tick
	c.TransferLeader(to.ID)
}

// diskHangs reports whether the disk of this member hangs, and that of its successor does not: a write has taken longer
// than an election timeout, and the successor has needed at most half as long for the same entries. If all disks are
// slow, for example because the members share a device, another leader has no advantage.
func (e *election) diskHangs(match uint64) bool {
	c := e.c
	if len(c.appending) == 0 {
		return false
	}
	oldest := &c.appending[0]
	if oldest.overtaken == 0 && match >= oldest.last {
		oldest.overtaken = c.tick
	}
	return oldest.overtaken != 0 && c.tick-oldest.tick >= max(e.timeout(), 2*(oldest.overtaken-oldest.tick))
}

// tenures counts how often each member has lost leadership soon after gaining it. Every member
// counts, so the count survives a change of leader.
type tenures struct {
	leader, since uint64
	losses        map[uint64]losses
}

type losses struct {
	count int    // successive tenures that ended, all but the first of them within windowTicks
	tick  uint64 // when the last tenure ended
}

// lossTicks is how long losses are remembered: an hour by default.
const lossTicks = 6 * windowTicks

// begin records who leads now.
func (t *tenures) begin(leader, now uint64) {
	if leader == t.leader {
		return
	}
	if t.leader != raft.None {
		count := 1
		if now-t.since < windowTicks {
			count += t.lost(t.leader, now)
		}
		if t.losses == nil {
			t.losses = map[uint64]losses{}
		}
		t.losses[t.leader] = losses{count, now}
	}
	t.leader, t.since = leader, now
}

func (t *tenures) lost(id, now uint64) int {
	if l := t.losses[id]; now-l.tick < lossTicks {
		return l.count
	}
	return 0
}
