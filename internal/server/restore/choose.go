package restore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// This file chooses among the data directories of stopped members, those of kvorum and those of etcd.

// SampleMax is the maximum number of revisions, or etcd log entries, that a Sample covers.
const SampleMax = 10_000

// Sample has checksums of the last changes in a directory. It can show that two directories without a history ID
// belong together, and that two with the same ID have diverged, as a cluster and its clone do.
type Sample struct {
	Sums      map[int64]uint32 // by revision, or by index in the log of etcd
	Committed int64            // the changes up to this position are known to be committed
}

// compare compares s with the sample of a directory that is not ahead of it.
func (s Sample) compare(behind Sample) lineage.Relation {
	relation := lineage.Unknown
	for at, sum := range behind.Sums {
		switch own, ok := s.Sums[at]; {
		case ok && own == sum:
			relation = lineage.Same
		case ok && at <= behind.Committed:
			return lineage.Diverged
		}
	}
	return relation
}

func (r Remains) copy() lineage.Copy {
	return lineage.Copy{Lineage: r.History, Revision: r.Revision, Term: r.Term, Index: r.Index}
}

// compare is like lineage.Copy.Compare, but also uses the samples and logs of the two directories to detect divergence.
// If the relation is unknown, ahead is computed as if both had the same lineage.
func (r Remains) compare(other Remains) (relation lineage.Relation, ahead int) {
	if r.Cluster != other.Cluster {
		return lineage.Foreign, 0
	}
	a, b := r.copy(), other.copy()
	if relation, ahead = a.Compare(b); relation.Different() {
		return relation, ahead
	}
	a.Lineage = lineage.Lineage{ID: lineage.ID{1}}
	b.Lineage = a.Lineage
	if _, ahead = a.Compare(b); ahead < 0 {
		r, other = other, r
	}

	// In one lineage, the log that is ahead contains everything that the other one knows to be committed.
	content := r.Sample.compare(other.Sample)
	tooShort := r.Index > 0 && r.Index < min(other.Commit, other.Index) // Index is 0 if the log is lost
	if content == lineage.Diverged || tooShort || r.startedApart(other) {
		return lineage.Diverged, 0
	}
	return cmp.Or(relation, content), ahead
}

// startedApart reports whether two copies of one member's directory have each been started.
func (r Remains) startedApart(other Remains) bool {
	for id, run := range r.runs {
		if o, ok := other.runs[id]; ok && o.Incarnation == run.Incarnation && o.Token != run.Token {
			return true
		}
	}
	return false
}

// conflicts reports whether neither directory contains everything that the other one knows to be committed.
func (r Remains) conflicts(other Remains) bool {
	relation, _ := r.compare(other)
	return relation == lineage.Diverged || relation == lineage.Foreign
}

// ConflictError is returned by Best for directories that do not have one lineage.
type ConflictError struct {
	Groups [][]Remains // at least two groups, each free of conflicts

	text string
}

func (e *ConflictError) Error() string { return e.text }

// checkConflicts returns a *ConflictError unless all directories may have one lineage.
func checkConflicts(usable []Remains) error {
	e := new(ConflictError)
	for _, r := range usable {
		fits := func(group []Remains) bool { return !slices.ContainsFunc(group, r.conflicts) }
		if i := slices.IndexFunc(e.Groups, fits); i >= 0 {
			e.Groups[i] = append(e.Groups[i], r)
		} else {
			e.Groups = append(e.Groups, []Remains{r})
		}
	}
	if len(e.Groups) < 2 {
		return nil
	}
	second := e.Groups[1][0]
	first := e.Groups[0][slices.IndexFunc(e.Groups[0], second.conflicts)]
	what := "clusters"
	if first.Cluster == second.Cluster {
		what = "histories"
	}
	e.text = fmt.Sprintf("%s and %s belong to different %s: name the directories of one", first.Dir, second.Dir, what)
	return e
}

// Best returns the directory with the newest data, chosen by Raft's election rule, so it contains everything that the
// others know to be committed. A directory with Holes is chosen only if all have holes. If the directories have
// conflicting lineages, Best returns a *ConflictError.
func Best(all []Remains) (Remains, error) {
	usable := slices.DeleteFunc(slices.Clone(all), func(r Remains) bool { return r.Err != nil })
	if len(usable) == 0 {
		return Remains{}, errors.New("no directory can be used")
	}
	if err := checkConflicts(usable); err != nil {
		return Remains{}, err
	}
	best := usable[0]
	for _, r := range usable[1:] {
		moreComplete := best.Holes && !r.Holes
		if _, ahead := r.compare(best); (r.Holes == best.Holes && ahead > 0) || moreComplete {
			best = r
		}
	}
	return best, nil
}

// Unproven returns why the directory r cannot prove which changes its member has acknowledged, or "" if it can. For
// example, r may be an outdated copy, or have a different lineage than best, which is the result of Best(all). r.Err
// must be nil. The result is a clause for use in a message.
func (r Remains) Unproven(best Remains, all []Remains) string {
	for _, other := range all {
		if other.Err == nil && other.runs[r.ID].Incarnation > r.runs[r.ID].Incarnation {
			return "its member has run again since, as " + other.Dir + " shows"
		}
	}
	switch relation, _ := r.compare(best); {
	case r.Doubt != "":
		return r.Doubt
	case r.Dir == best.Dir || relation == lineage.Same:
		return ""
	case relation == lineage.Unknown:
		return "nothing shows that it has the same history as " + best.Dir
	}
	return "it has another history than " + best.Dir
}

// Complete reports whether best, the newest of all, contains every change that was
// acknowledged. That is certain if every quorum includes a member whose directory proves what it has stored.
func Complete(best Remains, all []Remains) bool {
	proven := map[uint64]bool{}
	for _, r := range all {
		if r.Err == nil && len(r.Missing) == 0 && r.Unproven(best, all) == "" {
			proven[r.ID] = true
		}
	}
	return !best.Holes && !slices.ContainsFunc(best.Voters, func(voters []uint64) bool {
		missing := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return proven[id] })
		return len(missing) > len(voters)/2
	})
}
