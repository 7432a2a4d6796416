// Package takeover decides when, and with whose log, kvorum takes over a cluster whose members are swapped from etcd
// one at a time. It does no I/O. docs/decisions/0029-swap.md explains the protocol.
//
// T1: at most one member takes over.
// T2: its log has every entry that etcd has committed, and etcd cannot commit another one.
package takeover

import (
	"cmp"
	"slices"

	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// Headers of the response to GET /members on the peer port. etcd sends neither.
const (
	// ReportHeader has the Report of a swapped member that still has etcd's data, in JSON.
	ReportHeader = "Kvorum-Swap"

	// AwaitedHeader is sent by every running kvorum member. It lists the IDs of the members that may join with an
	// empty log, in hexadecimal and separated by commas.
	AwaitedHeader = "Kvorum-Awaited"
)

// Report describes etcd's log on a member that runs kvorum.
type Report struct {
	Member uint64 `json:"member"`
	Term   uint64 `json:"term"`  // of the last entry
	Index  uint64 `json:"index"` // of the last entry

	// Voters are those of each membership from the last entry that is known to be committed to the end of the log.
	Voters [][]uint64 `json:"voters"`

	// Abstains is set if the log may lack entries that the member has acknowledged.
	Abstains bool `json:"abstains,omitempty"`

	// Fenced is set if etcd can no longer start on the log. It is durable, and is never cleared.
	Fenced bool `json:"fenced,omitempty"`

	// Supports is the member to which a fenced member has given its vote, with all votes that it has received or
	// will receive. 0: none yet. It is durable, and never changes once it is set.
	Supports uint64 `json:"supports,omitempty"`
}

// Action is the next step of a member.
type Action int

const (
	Wait     Action = iota
	Stand           // convert the log, and then set Fenced
	Support         // set Fenced and Supports
	TakeOver        // start the cluster with the converted log
)

// Decide returns the next step of a member, and the candidate that it favors, or 0 if too few members are swapped.
// The reports of the others may be incomplete and out of date.
func Decide(own Report, others []Report) (action Action, candidate uint64) {
	all := reports{}
	for _, r := range append(slices.Clone(others), own) {
		all[r.Member] = r
	}
	var best Report
	for _, c := range all {
		mayVote := func(root Report) bool { return !root.ahead(c) }
		if c.Supports == 0 && all.majority(c, mayVote) && (best.Member == 0 || c.ahead(best)) {
			best = c
		}
	}

	hasVoted := func(root Report) bool { return root.Member == own.Member }
	switch {
	case best.Member == 0 || own.Abstains || own.Supports != 0:
	case best.Member == own.Member && !own.Fenced:
		return Stand, best.Member
	case best.Member == own.Member && all.majority(own, hasVoted):
		return TakeOver, best.Member
	case best.Fenced && best.ahead(own):
		return Support, best.Member
	}
	return Wait, best.Member
}

// ahead orders all members: by Raft's rule for elections, and equal logs by member ID.
func (r Report) ahead(other Report) bool {
	_, ahead := r.log().Compare(other.log())
	return cmp.Or(ahead, cmp.Compare(r.Member, other.Member)) > 0
}

// log describes the log for a comparison. The logs of one cluster have the same history.
func (r Report) log() lineage.Copy {
	history := lineage.Lineage{ID: lineage.ID{1}}
	return lineage.Copy{Lineage: history, Term: r.Term, Index: r.Index, Revision: int64(r.Index)}
}

// reports are indexed by member ID.
type reports map[uint64]Report

// root returns the member that holds the vote of a member: the end of its chain of support. It returns false if that
// is unknown.
func (all reports) root(member uint64) (Report, bool) {
	r, known := all[member]
	for known && r.Supports != 0 {
		next, ok := all[r.Supports]
		r, known = next, ok && next.ahead(r)
	}
	return r, known && !r.Abstains
}

// majority reports whether a candidate is a voter, and whether in each of its memberships most votes are held by
// members for which counts returns true.
func (all reports) majority(candidate Report, counts func(root Report) bool) bool {
	for _, voters := range candidate.Voters {
		votes := 0
		for _, id := range voters {
			if root, known := all.root(id); known && counts(root) {
				votes++
			}
		}
		if votes <= len(voters)/2 {
			return false
		}
	}
	last := len(candidate.Voters) - 1
	return last >= 0 && slices.Contains(candidate.Voters[last], candidate.Member) && !candidate.Abstains
}
