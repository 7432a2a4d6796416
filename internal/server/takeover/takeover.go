// Package takeover decides when, and with whose log, kvorum takes over a cluster whose members are swapped from etcd
// one at a time. It does no I/O. docs/decisions/0029-swap.md has the whole protocol.
//
// The simple design lets each member convert its own data. But the members stop at different entries, and kvorum's
// log does not continue etcd's, so nothing would reconcile them. One log must become the first state of all members.
//
// Choosing the newest log of a majority, as Raft does, is not enough either. An installer may put etcd back on any
// member at any time. That member could form a quorum with the remaining etcd members, and commit entries that the
// chosen log lacks. Nor is there a later term in which to repair a split vote: the winner's first state is final.
//
// So a member fences its log before it stands or votes, which stops etcd from starting on it. And it never withdraws
// its vote. A candidate that meets a better one votes for it, and the votes that it has received pass on. Reports
// are totally ordered, and a vote moves only upwards in that order. So the votes form trees, and each is held by the
// root of its tree.
//
// T1: at most one member takes over. Two roots cannot both hold a majority, and a winner never votes.
// T2: its log has every entry that etcd has committed, and etcd cannot commit another one. Each quorum of etcd contains
// a fenced member, whose log is no newer than the winner's.
//
// Both rest on durable facts only. A missing or outdated report can delay a step, but cannot break them.
package takeover

import (
	"slices"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Headers of the response to GET /members on the peer port. etcd sends none of them.
const (
	// ReportHeader has the Report of a swapped member that still has etcd's data, in JSON.
	ReportHeader = "Kvorum-Swap"

	// AwaitedHeader is sent by every running kvorum member. It lists the IDs of the members that may join with an
	// empty log, in hexadecimal and separated by commas.
	AwaitedHeader = "Kvorum-Awaited"

	// OutcomeHeader has the Outcome of the takeover that a running member belongs to, in JSON.
	OutcomeHeader = "Kvorum-Takeover"
)

// Report describes etcd's log on a member that runs kvorum.
type Report struct {
	Member uint64 `json:"member"`
	Term   uint64 `json:"term"`  // term of the last entry
	Index  uint64 `json:"index"` // index of the last entry

	// Voters are those of each membership from the last entry that is known to be committed to the end of the log.
	Voters [][]uint64 `json:"voters"`

	// CurrentTerm is the newest term that the member has seen.
	CurrentTerm uint64 `json:"current_term,omitempty"`

	// Rehearsed is set if the member has converted its committed entries, most voters have confirmed the result, and it
	// can still add the entries of a newer log.
	Rehearsed bool `json:"rehearsed,omitempty"`

	// Adopted is set if it has added them. Term, Index and Voters then describe that log.
	Adopted bool `json:"adopted,omitempty"`

	// Unfit is set if the member cannot be a candidate, because its database is unreadable or other voters dispute it.
	// It can still vote.
	Unfit bool `json:"unfit,omitempty"`

	// Abstains is set if the log may lack entries that the member has acknowledged.
	Abstains bool `json:"abstains,omitempty"`

	// Fenced is set if etcd can no longer start on the log. It is durable, and only a rollback clears it.
	Fenced bool `json:"fenced,omitempty"`

	// Supports is the member to which a fenced member has given its vote, with all votes that it has received or
	// will receive. 0: none yet. It is durable, and never changes once it is set.
	Supports uint64 `json:"supports,omitempty"`
}

// Action is the next step of a member.
type Action int

const (
	Wait     Action = iota
	Stand           // convert and verify the log, and then set Fenced
	Adopt           // add the entries of the candidate's log to the rehearsal, verify the result, and then set Adopted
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
		electable := c.Supports == 0 && !c.Unfit && all.majority(c, mayVote)
		if electable && (best.Member == 0 || c.ahead(best)) {
			best = c
		}
	}

	adopter := all.adopter(best)
	hasVoted := func(root Report) bool { return root.Member == own.Member }
	switch {
	case best.Member == 0 || own.Abstains || own.Supports != 0:
	case adopter == own.Member:
		return Adopt, best.Member
	case adopter != 0:
	case best.Member == own.Member && !own.Fenced:
		return Stand, best.Member
	case best.Member == own.Member && all.majority(own, hasVoted):
		return TakeOver, best.Member
	case best.Fenced && best.ahead(own):
		return Support, best.Member
	}
	return Wait, best.Member
}

// ahead orders all members: by Raft's rule for elections, then an adopted log before its original, then by member ID.
func (r Report) ahead(other Report) bool {
	if order := r.Log().Compare(other.Log()); order != 0 {
		return order > 0
	}
	if r.Adopted != other.Adopted {
		return r.Adopted
	}
	return r.Member > other.Member
}

// Log returns the end of the member's log.
func (r Report) Log() lineage.EtcdPosition { return lineage.EtcdPosition{Term: r.Term, Index: r.Index} }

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

// adopter returns the member that should stand with the log of a candidate that has not converted it, or 0.
func (all reports) adopter(candidate Report) uint64 {
	if candidate.Member == 0 || candidate.Rehearsed || candidate.Adopted || candidate.Fenced {
		return 0
	}
	var best Report
	for _, id := range candidate.Voters[len(candidate.Voters)-1] {
		r := all[id]
		if r.Rehearsed && !r.Fenced && !r.Abstains && candidate.ahead(r) && r.ahead(best) {
			best = r
		}
	}
	return best.Member
}

// Outcome describes a takeover to the members that have not joined it yet.
type Outcome struct {
	Log       lineage.EtcdPosition `json:"log"` // the end of the log that it continues
	HasLeader bool                 `json:"has_leader"`
}

// Covers reports whether the takeover has every entry of a member's log that etcd may have committed. By T2 that holds
// unless members were rolled back, and etcd has run again. committed is the last entry that the member knows to be
// committed, and last is the end of its log.
func (o Outcome) Covers(committed, last lineage.EtcdPosition) bool {
	// After a rollback, etcd elects a new leader. Its entries may be committed without this member's knowledge, but
	// not while most voters follow the takeover.
	laterLeader := last.Term > o.Log.Term && !o.HasLeader
	return committed.Compare(o.Log) <= 0 && !laterLeader
}
