package release

import (
	"cmp"
	"errors"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Ownership is what a process knows about its right to the report of its machine (RO5).
type Ownership int

// The degrees of ownership.
const (
	NotOwner     Ownership = iota // another process has the report, or may take it back
	Owner                         // a recent heartbeat has shown that the process alone has it
	LapsedOwner                   // its last heartbeat is so old that another process with the same name may have taken the report
	UnknownOwner                  // the process has just started, and awaits the result of its first heartbeat
)

// A Standing has the facts about one process that State.Decide needs. A Subscriber remembers them; for a poller, they are derived
// from each poll.
type Standing struct {
	Machine   string
	AsOf      int64 // a revision at which its copy of the folder was current
	Ownership Ownership
	Trial     machines.Trial // its result for the last candidate that it has received
}

// A decision is the content that a process must use.
type decision struct {
	Assignment
	Pages []Blob // of the changes that it lays over its copy of the folder
	IsNew bool   // it is a candidate for which the process has no result yet
}

// Decide chooses the content for subscribers and polls alike. It returns false if the process must ask again later. It
// reads neither the store nor a clock.
func (s State) Decide(p Standing) (decision, bool) {
	if p.AsOf < s.HeadRevision { // the copy may contain a part of a release (RO2)
		return decision{}, false
	}
	current := decision{Assignment: Assignment{Release: s.Current}, Pages: s.Unwritten}
	if !s.Selects(p.Machine) {
		return current, true
	}
	r := s.Rollout
	isNew := p.Trial.Rollout != r.ID
	switch {
	case p.Ownership == UnknownOwner:
		// The process may have restarted with the candidate installed. Returning the current release would undo that candidate.
		return decision{}, false
	case p.Ownership == NotOwner:
		return current, true
	case p.Ownership == LapsedOwner && isNew:
		// The process takes no new candidate (RO5). But it keeps one that it already has, which may have been promoted meanwhile.
		return current, true
	case !isNew && p.Trial.Error != "": // it undoes a failed candidate without waiting for the publisher
		return current, true
	}
	return decision{Assignment{r.Release, r.ID, r.Round}, r.Changes, isNew}, true
}

// KeepsData reports whether a subscriber or poller keeps its data instead of applying the folder. hasHad asks the store's history
// for that data, and is called only if the verdict depends on it.
func KeepsData(gap lineage.Gap, hasHad func() (bool, error)) (bool, error) {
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

// Offer returns the assignment of a machine in the normal case: its copy is current, its process owns the report, and the candidate
// has not failed there.
func (s State) Offer(machine string) Assignment {
	d, _ := s.Decide(Standing{Machine: machine, AsOf: s.HeadRevision, Ownership: Owner})
	return d.Assignment
}

// An Assignment is what the state of a folder means for one machine.
type Assignment struct {
	Release int64
	Rollout int64 // 0 unless Release is a candidate
	Round   int
}

// IsCandidate reports whether the release is still being rolled out.
func (a Assignment) IsCandidate() bool { return a.Rollout != 0 }

// Selects reports whether a running rollout has selected a machine.
func (s State) Selects(machine string) bool {
	r := s.Rollout
	return r != nil && (ContainsName(r.Machines, services.Line(machine)) || s.Listing.answers(r) && s.Listing.Selected)
}

// NeedsListing reports whether a machine has to read its name list to know if it is selected.
func (s State) NeedsListing(machine string) bool {
	return machine != "" && s.Rollout != nil && s.Rollout.NameLists > 0 && !s.Listing.answers(s.Rollout) && !s.Selects(machine)
}

// Trial returns the result of an assignment, which is zero unless that is a candidate.
func (a Assignment) Trial(err error, broken bool) machines.Trial {
	t := machines.Trial{Rollout: a.Rollout, Round: a.Round}
	if err != nil && a.IsCandidate() {
		t.Error, t.Broken = cmp.Or(services.Line(err.Error()), "unknown error"), broken
	}
	return t
}

// A Selection is the configuration that a machine must use, relative to its copy of the folder.
type Selection struct {
	Assignment
	Head                      // of the folder; a candidate lies over its release
	Changes map[string][]byte // by name; nil deletes a key. It is shared, and must not be modified
}

// LayOver applies the changes to a copy of the folder whose keys have a prefix. wanted restricts those keys.
func (s Selection) LayOver(keys map[string][]byte, prefix string, wanted func(key string) bool) {
	for name, value := range s.Changes {
		switch key := prefix + name; {
		case !wanted(key):
		case value == nil:
			delete(keys, key)
		default:
			keys[key] = value
		}
	}
}

// ErrStale means that a copy of the folder is too old to be used. It may contain a part of a release.
var ErrStale = errors.New("the copy of the folder is older than its current release")
