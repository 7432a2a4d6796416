package release

import (
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// ownership is what a process knows about its right to the report of its machine (RO5).
type ownership int

const (
	notOwner     ownership = iota // another process has the report, or may take it back
	owner                         // a recent heartbeat has shown that the process alone has it
	lapsedOwner                   // its last heartbeat is so old that another process with the same name may have taken the report
	unknownOwner                  // the process has just started, and awaits the result of its first heartbeat
)

// A standing has the facts about one process that state.decide needs. A Subscriber remembers them; for a poller, they are derived
// from each poll.
type standing struct {
	machine   string
	asOf      int64 // a revision at which its copy of the folder was current
	ownership ownership
	trial     machines.Trial // its result for the last candidate that it has received
}

// A decision is the content that a process must use.
type decision struct {
	assignment
	pages []blob // of the changes that it lays over its copy of the folder
	isNew bool   // it is a candidate for which the process has no result yet
}

// decide chooses the content for subscribers and polls alike. It returns false if the process must ask again later. It
// reads neither the store nor a clock.
func (s state) decide(p standing) (decision, bool) {
	if p.asOf < s.headRevision { // the copy may contain a part of a release (RO2)
		return decision{}, false
	}
	current := decision{assignment: assignment{Release: s.Current}, pages: s.Unwritten}
	if !s.selects(p.machine) {
		return current, true
	}
	r := s.rollout
	isNew := p.trial.Rollout != r.ID
	switch {
	case p.ownership == unknownOwner:
		// The process may have restarted with the candidate installed. Returning the current release would undo that candidate.
		return decision{}, false
	case p.ownership == notOwner:
		return current, true
	case p.ownership == lapsedOwner && isNew:
		// The process takes no new candidate (RO5). But it keeps one that it already has, which may have been promoted meanwhile.
		return current, true
	case !isNew && p.trial.Error != "": // it undoes a failed candidate without waiting for the publisher
		return current, true
	}
	return decision{assignment{r.Release, r.ID, r.Round}, r.Changes, isNew}, true
}

// keeps reports whether a subscriber or poller keeps its data instead of applying the folder. hasHad asks the store's history
// for that data, and is called only if the verdict depends on it.
func keeps(gap lineage.Gap, hasHad func() (bool, error)) (bool, error) {
	if gap.Decide() == lineage.Inquire {
		found, err := hasHad()
		if err != nil {
			return true, err
		}
		if found {
			gap.Source = lineage.SameSource
		}
	}
	return gap.Decide() != lineage.Apply, nil
}

// offer returns the assignment of a machine in the normal case: its copy is current, its process owns the report, and the candidate
// has not failed there.
func (s state) offer(machine string) assignment {
	d, _ := s.decide(standing{machine: machine, asOf: s.headRevision, ownership: owner})
	return d.assignment
}
