package health

import (
	"slices"
	"time"
)

const (
	// SampleInterval is how often a member observes its own progress.
	SampleInterval = time.Second

	// stallTime is how long work may make no progress before that is a problem.
	stallTime = 5 * time.Second

	// agreementTime is how long members may disagree about the leader, as they do during an election.
	agreementTime = 3 * time.Second

	// failedTermTime is how long a term that ended in a stall is remembered.
	failedTermTime = 4 * stallTime
)

// Stall names the work that makes no progress on a member.
type Stall string

const (
	StallCommit Stall = "commit" // the member leads, and no quorum acknowledges its entries
	StallApply  Stall = "apply"  // committed entries are not applied
	StallWrites Stall = "writes" // writes of its clients wait, and none completes
)

// Progress is a member's recent history in the consensus.
type Progress struct {
	Leader    uint64        `json:"leader"`             // 0: none
	LeaderFor time.Duration `json:"leader_for"`         // time since Leader last changed
	Starting  bool          `json:"starting,omitempty"` // it has not known a leader since its start

	Members string `json:"members,omitempty"` // digest of its member list; empty shortly after a change
	Applied uint64 `json:"applied"`
	Settled uint64 `json:"settled"` // its commit index stallTime ago, which every member should have reached
	Stall   Stall  `json:"stall,omitempty"`

	// FailedTerms counts the recent terms in which it led and that ended while its work stood still. A leader that
	// cannot commit steps down before stallTime has passed.
	FailedTerms int  `json:"failed_terms,omitempty"`
	Stalling    bool `json:"stalling,omitempty"` // work has stood still for two samples, which alone is no problem

	// Set only by a leader.
	Idle      []uint64 `json:"idle,omitempty"`      // followers that have acknowledged nothing new for stallTime
	Snapshots []uint64 `json:"snapshots,omitempty"` // followers that are receiving a snapshot
}

// Sample is the state of a member at one moment.
type Sample struct {
	Leader                   uint64
	Leads                    bool
	Last, Committed, Applied uint64 // log indexes
	Appending                bool   // entries after Last are being written
	Waiting                  bool   // writes wait for their results
	Failed                   uint64 // writes that have timed out or were canceled, since the start
	Completed                uint64 // increases when one of this member's writes has its result
	Members                  string // digest of the member list
	Followers                []Follower
}

// Follower is what a leader knows of another member.
type Follower struct {
	ID, Match uint64
	Snapshot  bool
}

// stallSince returns the work that was pending at both samples and made no progress in between.
func (s Sample) stallSince(before Sample) Stall {
	uncommitted := before.Last > before.Committed || before.Appending
	switch {
	case s.Applied == before.Applied && before.Committed > before.Applied:
		return StallApply
	case s.Committed == before.Committed && s.Leads && before.Leads && uncommitted:
		return StallCommit
	case s.Completed == before.Completed && (s.Waiting || s.Failed != before.Failed):
		// Entries of other members do not count: they may arrive while this member's writes cannot leave.
		return StallWrites
	}
	return ""
}

// Tracker derives Progress from samples. It counts samples instead of reading a clock, so a pause of this process
// is not blamed on other members. The zero value is ready to use.
type Tracker struct {
	last      Sample
	hadLeader bool
	commits   []uint64 // commit indexes of the samples within stallTime, oldest first

	now         time.Duration   // time since the first sample
	failedTerms []time.Duration // when they ended

	// For how long each has been unchanged.
	leaderFor, membersFor, stalledFor time.Duration
	matchFor                          map[Follower]time.Duration // by ID and Match
}

// Observe adds a sample. It must be called once in each SampleInterval.
func (t *Tracker) Observe(s Sample) {
	extend := func(d time.Duration, unchanged bool) time.Duration {
		if unchanged {
			return d + SampleInterval
		}
		return 0
	}
	t.now += SampleInterval
	t.failedTerms = slices.DeleteFunc(t.failedTerms, func(at time.Duration) bool { return t.now-at > failedTermTime })
	if t.last.Leads && !s.Leads && t.stalledFor > 0 {
		t.failedTerms = append(t.failedTerms, t.now)
	}
	t.leaderFor = extend(t.leaderFor, s.Leader == t.last.Leader)
	t.membersFor = extend(t.membersFor, s.Members == t.last.Members)
	t.stalledFor = extend(t.stalledFor, s.stallSince(t.last) != "")
	matchFor := make(map[Follower]time.Duration, len(s.Followers))
	for _, f := range s.Followers {
		f.Snapshot = false
		d, unchanged := t.matchFor[f]
		matchFor[f] = extend(d, unchanged)
	}
	if t.commits = append(t.commits, s.Committed); len(t.commits) > int(stallTime/SampleInterval)+1 {
		t.commits = slices.Delete(t.commits, 0, 1)
	}
	t.last, t.matchFor, t.hadLeader = s, matchFor, t.hadLeader || s.Leader != 0
}

// Progress returns the progress up to now. A problem that has ended since the last sample is not reported.
func (t *Tracker) Progress(now Sample) *Progress {
	t.hadLeader = t.hadLeader || now.Leader != 0 // also before the first sample
	p := &Progress{Leader: now.Leader, Applied: now.Applied, Starting: !t.hadLeader}
	p.FailedTerms = len(t.failedTerms)
	if now.Leader == t.last.Leader {
		p.LeaderFor = t.leaderFor
	}
	if now.Members == t.last.Members && t.membersFor >= stallTime {
		p.Members = now.Members
	}
	if len(t.commits) > int(stallTime/SampleInterval) {
		p.Settled = t.commits[0]
	}
	p.Stalling = t.stalledFor >= 2*SampleInterval && now.stallSince(t.last) != ""
	if t.stalledFor >= stallTime {
		p.Stall = now.stallSince(t.last)
	}
	for _, f := range now.Followers {
		if t.matchFor[Follower{ID: f.ID, Match: f.Match}] >= stallTime {
			p.Idle = append(p.Idle, f.ID)
		}
		if f.Snapshot {
			p.Snapshots = append(p.Snapshots, f.ID)
		}
	}
	return p
}
