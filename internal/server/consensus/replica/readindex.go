package replica

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// reads are the read rounds of a Core. DESIGN.md explains why their answers are safe.
type reads struct {
	open []round // The rounds that await a response, oldest first.
	next uint64  // The round that collects reads until it may be opened; 0: none.

	lastRound   uint64 // The number of the last round.
	lastAttempt uint64 // The number of the last ReadIndex request.
	requestTick uint64 // When that was sent, or could not be.
	retries     uint64 // How many requests were repeated.

	// The moving average of the ticks that a round takes, times 256. A round that is shorter than
	// a tick contains one with a probability equal to its length, so this measures fractions too.
	duration uint64
}

// round is a set of reads that share one ReadIndex request.
type round struct {
	number  uint64
	tick    uint64 // when it was opened
	attempt uint64 // the first request to the current leader since then; 0: none yet
	term    uint64 // term in which that request was sent
	commit  uint64 // this member's commit index when it was opened
}

// answeredBy reports whether the response to a request in a term ends the round.
func (r round) answeredBy(attempt, term uint64) bool {
	return r.attempt != 0 && r.term == term && attempt >= r.attempt
}

// ReadDone answers a read round: once Index is applied, the state contains
// everything that was committed when the round was opened.
type ReadDone struct {
	Round, Index uint64
}

// window returns how many rounds may be open. On a local network it is one, which batches best. From
// a tenth of a tick per round, 10 ms by default, a read should not have to wait for an earlier round.
func (r *reads) window() int {
	const distant, windowMax = 256 / 10, 64
	if r.duration < distant {
		return 1
	}
	return int(min(r.duration/2, windowMax))
}

// mayOpen reports whether another round may start. A round that has lasted for several ticks is waiting in the queues of an overloaded
// member, which each further request lengthens. So the interval between rounds is at least a quarter of the age of the oldest.
func (r *reads) mayOpen(tick uint64) bool {
	n := len(r.open)
	return n == 0 || (n < r.window() && tick-r.open[n-1].tick >= (tick-r.open[0].tick)/4)
}

// ReadIndex adds a read to the next round that has not started, and returns the
// round's number. Work returns a ReadDone for each round, however long it takes.
func (c *Core) ReadIndex() uint64 {
	r := &c.reads
	if r.next == 0 {
		r.lastRound++
		r.next = r.lastRound
	}
	number := r.next
	c.startRound()
	return number
}

func (c *Core) startRound() {
	if r := &c.reads; r.next != 0 && r.mayOpen(c.tick) {
		r.open, r.next = append(r.open, round{number: r.next, tick: c.tick, commit: c.commit}), 0
		c.requestIndex()
	}
}

// tickReads starts a round that has become due, or repeats the last request, which may have been lost.
func (c *Core) tickReads() {
	c.startRound()
	if r := &c.reads; len(r.open) > 0 && c.tick-r.requestTick >= uint64(c.o.RetryTicks) {
		r.retries++
		c.requestIndex()
	}
}

// requestIndex sends a ReadIndex request, which can answer all open rounds. Earlier requests in
// this term stay valid: they may be slow rather than lost.
func (c *Core) requestIndex() {
	c.reads.requestTick = c.tick
	status := c.node.BasicStatus()
	if status.Lead == raft.None || (status.RaftState == raft.StateLeader && !c.canServeReads()) {
		return // retryReads repeats it when there is a leader that can answer
	}
	c.reads.lastAttempt++
	for i := range c.reads.open {
		if r := &c.reads.open[i]; r.attempt == 0 || r.term != status.GetTerm() {
			r.attempt, r.term = c.reads.lastAttempt, status.GetTerm()
		}
	}
	// Raft does not use LogTerm of a MsgReadIndex, and forwards it unchanged.
	_ = c.node.Step(&pb.Message{
		Type: pb.MsgReadIndex.Enum(), LogTerm: new(status.GetTerm()), Entries: []*pb.Entry{{Data: c.readID(c.reads.lastAttempt)}},
	})
}

func (c *Core) readID(attempt uint64) []byte {
	b := make([]byte, 0, 24)
	b = binary.LittleEndian.AppendUint64(b, c.o.ID)
	b = binary.LittleEndian.AppendUint64(b, c.o.Incarnation)
	return binary.LittleEndian.AppendUint64(b, attempt)
}

// attemptOf returns the number of this run's request with an ID, or 0.
func (c *Core) attemptOf(id []byte) uint64 {
	if len(id) != 24 || binary.LittleEndian.Uint64(id) != c.o.ID || binary.LittleEndian.Uint64(id[8:]) != c.o.Incarnation {
		return 0
	}
	return binary.LittleEndian.Uint64(id[16:])
}

// finishRounds ends the rounds that were open when the request that s answers was sent (C2).
func (c *Core) finishRounds(s raft.ReadState) {
	reads, attempt, n := &c.reads, c.attemptOf(s.RequestCtx), 0
	for _, r := range reads.open {
		if !r.answeredBy(attempt, c.term) {
			break
		}
		c.work.Reads = append(c.work.Reads, ReadDone{r.number, s.Index})
		reads.duration = (15*reads.duration + 256*min(c.tick-r.tick, 1)) / 16
		n++
	}
	reads.open = slices.Delete(reads.open, 0, n)
	c.startRound()
}

// retryReads repeats the ReadIndex request if a change of leader has made the earlier ones
// void, or if there was no leader that could answer. It also processes the held requests
// of other members.
func (c *Core) retryReads(leaderChanged bool) {
	open := c.reads.open
	if leaderChanged {
		for i := range open {
			open[i].attempt = 0
		}
	}
	if len(open) > 0 && open[len(open)-1].attempt == 0 {
		c.requestIndex()
	}
	if len(c.heldReads) == 0 {
		return
	}
	if c.role != raft.StateLeader {
		c.heldReads = nil // their senders repeat them
		return
	}
	if c.canServeReads() {
		held := c.heldReads
		c.heldReads = nil
		for _, m := range held {
			c.stepRead(m)
		}
	}
}

// stepRead processes the ReadIndex request of another member.
//
// A request shows that its sender was still in the term that it names after its reads had begun, as
// its response to a heartbeat would. If the sender and this leader are a quorum, there is nothing left
// to confirm, and the read takes one round trip instead of two.
func (c *Core) stepRead(m *pb.Message) {
	const heldMax = 1024
	switch {
	case !c.canServeReads():
		if len(c.heldReads) < heldMax {
			c.heldReads = append(c.heldReads, m)
		}
	case m.GetLogTerm() == c.term && c.isQuorumWith(m.GetFrom()):
		c.work.Messages = append(c.work.Messages, &pb.Message{
			Type: pb.MsgReadIndexResp.Enum(), From: &c.o.ID, To: m.From, Term: m.LogTerm,
			Index: new(c.node.BasicStatus().GetCommit()), Entries: m.Entries,
		})
	default:
		_ = c.node.Step(m)
	}
}

// isQuorumWith reports whether this voter and one other member are a quorum.
func (c *Core) isQuorumWith(id uint64) bool {
	voters := c.members.GetVoters()
	return len(voters) <= 3 && slices.Contains(voters, id) && len(c.members.GetVotersOutgoing()) == 0
}

// canServeReads reports whether this member leads and can answer ReadIndex
// requests. A follower's raft would forward them in the name of the member that
// sent them, and a leader accepts no message in another member's name.
//
// A leader that has not committed an entry of its term cannot answer: its commit
// index may be lower than what earlier leaders have acknowledged. Neither can a
// leader that was removed: if a single voter remains, raft answers without asking
// that voter, which may already lead.
func (c *Core) canServeReads() bool {
	status := c.node.BasicStatus()
	return status.RaftState == raft.StateLeader && status.GetTerm() == c.term && c.termStart != 0 && status.GetCommit() >= c.termStart && c.isVoter()
}
