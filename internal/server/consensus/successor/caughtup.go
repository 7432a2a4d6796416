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
type Learner struct {
	CaughtUp bool
	Match    uint64 // the last entry that the learner has synced
	Commit   uint64 // the last entry that the leader has committed
}

// ReadyOnRequest reports whether a client may promote the learner. As in etcd, 90 % of the log suffice.
func (l Learner) ReadyOnRequest() bool { return l.CaughtUp || l.Match >= l.Commit-l.Commit/10 }

// ReadyAutomatically reports whether the learner may be promoted without an operator: as a spare, or after it has joined.
//
// A new voter may be needed for the next quorum, and writes then wait until it has caught up. Neither a share of the log nor
// a number of entries bounds that wait: a tenth of an old log is days of writes, and an entry may hold megabytes.
func (l Learner) ReadyAutomatically() bool { return l.CaughtUp }
