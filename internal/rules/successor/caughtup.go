package successor

// Commits defines when a follower is caught up: it has synced every entry that its leader had committed one election
// timeout ago. Raft aborts a transfer of leadership after that time, so a follower that lags more cannot take over.
// The definition does not depend on the rate of writes or on the length of the log.
//
// It holds the leader's commit index at the last ticks, the oldest first.
type Commits []uint64

// Tick records the commit index at a tick of the leader.
func (c *Commits) Tick(commit uint64, electionTicks int) {
	*c = append(*c, commit)
	if len(*c) > electionTicks {
		*c = (*c)[1:]
	}
}

// CaughtUp reports whether a follower that has synced the entries up to match is caught up.
func (c Commits) CaughtUp(match uint64) bool { return match > 0 && len(c) > 0 && match >= c[0] }

// Learner is the position of a learner in the log of its leader. A learner that is caught up may always be promoted.
// So may one that lacks only a few entries: it need not take over at once.
type Learner struct {
	CaughtUp bool
	Match    uint64 // the last entry that the learner has synced
	Commit   uint64 // the last entry that the leader has committed
}

// spareLagMax is how many entries a spare that is not caught up may lack.
const spareLagMax = 1000

// ReadyOnRequest reports whether a client may promote the learner. As in etcd, 90 % of the log suffice.
func (l Learner) ReadyOnRequest() bool { return l.CaughtUp || l.Match >= l.Commit-l.Commit/10 }

// ReadyAsSpare reports whether the autopilot may promote the learner.
func (l Learner) ReadyAsSpare() bool { return l.CaughtUp || l.Match+spareLagMax >= l.Commit }
