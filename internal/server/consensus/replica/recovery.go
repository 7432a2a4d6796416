package replica

import (
	"math"

	"github.com/kvorum/kvorum/internal/server/consensus/raftlog"
)

// Recovery says whether the state of a member that has started may be read.
type Recovery uint8

const (
	// Recovered is final: the state is at least as new as any that this member has served.
	Recovered Recovery = iota

	// Recovering means that the member is replaying its log or catching up with the leader.
	Recovering

	// Isolated means that the member has never had data and finds no leader to get it from.
	Isolated
)

// recoveryTimeouts is the number of election timeouts that a starting member waits for a leader.
const recoveryTimeouts = 2

// recovery decides when a member that has started may serve reads without a barrier (I12).
// That is when it has applied the entries up to target, which is the lowest of:
//
//   - The end of its log at the start, since a member applies only entries that are durable
//     in its own log. This bound does not hold for a new member, which has to catch up.
//   - The index of a read round. The end of the log may never be committed, and only a
//     leader can tell.
//   - Its own commit index, once it has found no leader for recoveryTimeouts. commitFile
//     keeps that index exact unless the machine lost power. This bound does not hold if that
//     file was unreadable or damaged. Nor does it hold for the only voter, which does not
//     write the file. The membership at the commit index decides that, so the member first
//     applies the entries up to it.
type recovery struct {
	state      Recovery
	target     uint64
	round      uint64 // the read round; 0: not started
	leaderless int    // ticks since a leader was last known

	commitLost bool // see commitFile.lost
}

func newRecovery(c *Core) recovery {
	v := recovery{state: Recovering, target: c.lastIndex}
	if c.commit <= raftlog.GenesisIndex {
		v.target = math.MaxUint64
	}
	v.update(c)
	return v
}

func (v *recovery) tick(c *Core) {
	if v.leaderless++; c.lead != 0 {
		v.leaderless = 0
	}
}

// needsRead reports whether it is time to start the read round. A new member first copies
// the data, so that the time this takes does not count as being up to date.
func (v *recovery) needsRead(c *Core) bool {
	return v.state != Recovered && v.round == 0 && c.lead != 0 && c.applied > raftlog.GenesisIndex && v.target > c.commit
}

func (v *recovery) readDone(done ReadDone) {
	if done.Round == v.round {
		v.target = min(v.target, done.Index)
	}
}

func (v *recovery) update(c *Core) {
	if v.state == Recovered {
		return
	}
	alone, hasData := v.leaderless >= recoveryTimeouts*c.o.ElectionTicks, c.commit > raftlog.GenesisIndex
	commitIsExact := !v.commitLost && c.applied >= c.commit && !c.isOnlyVoter()
	if alone && hasData && commitIsExact {
		v.target = min(v.target, c.commit)
	}
	switch {
	case c.applied >= v.target:
		v.state = Recovered
	case alone && !hasData:
		v.state = Isolated
	default:
		v.state = Recovering
	}
}
