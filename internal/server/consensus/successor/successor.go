// Package successor defines when a follower is caught up, and ranks the voters that could take over
// from a leader. Every hand-over uses both, whatever its reason. The package has no clock and does no I/O.
package successor

import (
	"cmp"
	"slices"
	"time"
)

// Traits are what a leader knows of a voter apart from its log. The zero value is a voter
// of which nothing is known.
type Traits struct {
	Witness     bool
	Corrupt     bool // an alarm says that its data differ
	Unreachable bool
	Priority    int
	Disk        Disk
}

// Disk describes the recent syncs of a voter's log.
type Disk struct {
	Syncs uint64        // 0: the speed is unknown
	Mean  time.Duration // mean duration of a sync
}

// MayLead reports whether leadership may be transferred to the voter, even on request.
func (t Traits) MayLead() bool { return !t.Witness && !t.Corrupt }

// Candidate is a voter.
type Candidate struct {
	ID uint64
	Traits
	Behind bool   // it is not caught up; see Commits
	Match  uint64 // the last entry that it has synced
}

// Best returns the best candidate that may lead and is reachable, and false if there is none.
// The criteria, in order, are: it is not behind, its disk is not slow, the highest priority, the
// longest log, the fastest disk, the lowest ID.
func Best(all []Candidate) (best Candidate, ok bool) {
	eligible := slices.DeleteFunc(slices.Clone(all), func(c Candidate) bool { return !c.MayLead() || c.Unreachable })
	if len(eligible) == 0 {
		return best, false
	}
	return slices.MinFunc(eligible, func(a, b Candidate) int {
		return cmp.Or(
			falseFirst(a.Behind, b.Behind),
			falseFirst(Slow(a, all), Slow(b, all)),
			cmp.Compare(b.Priority, a.Priority),
			cmp.Compare(b.Match, a.Match),
			cmp.Compare(a.Disk.Mean, b.Disk.Mean),
			cmp.Compare(a.ID, b.ID),
		)
	}), true
}

const (
	// slowFactor is how many times faster another disk must be to be worth a change of leader.
	slowFactor = 4

	// Below these means no disk is slow. A mean of few syncs is too noisy for the lower one.
	slowMean      = 5 * time.Millisecond
	slowMeanOfFew = 100 * time.Millisecond
	fewSyncs      = 10
)

// Slow reports whether the disk of c is slow, and several times slower than the fastest known
// disk of the other candidates that may lead.
func Slow(c Candidate, all []Candidate) bool {
	if c.Disk.Mean < slowMean || (c.Disk.Syncs < fewSyncs && c.Disk.Mean < slowMeanOfFew) {
		return false
	}
	known := false
	for _, other := range all {
		if other.ID != c.ID && other.MayLead() && other.Disk.Syncs > 0 {
			if other.Disk.MuchFaster(c.Disk) {
				return true
			}
			known = true
		}
	}
	return !known && c.Disk.Mean >= slowMeanOfFew
}

// MuchFaster reports whether d is known to be several times faster than other.
func (d Disk) MuchFaster(other Disk) bool { return d.Syncs > 0 && d.Mean*slowFactor <= other.Mean }

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
