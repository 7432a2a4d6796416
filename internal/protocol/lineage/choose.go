package lineage

import "slices"

// A Vote is the lineage that one endpoint of a client has reported.
type Vote struct {
	Lineage
	Discovered bool // the client has found the endpoint in a list of members, rather than in its configuration
	Superseded bool // a standby has replaced its cluster
	HasQuorum  bool // the member has confirmed a quorum
}

// A Choice is the lineage that a client uses.
type Choice struct {
	Lineage

	// Provisional means that the client has taken the only lineage on offer, without the evidence of a majority or of
	// descent. That may be a retired member or a standby, which has a quorum of its own. So a majority can still overrule it,
	// unless that is a copy of the client's cluster.
	Provisional bool
}

// Choose returns the lineage that a client uses from now on. own is the previous choice, or zero. votes are the responses of
// its endpoints, of which configured is the number in its configuration. The result is zero if the client has no lineage yet,
// and the votes do not determine one.
//
// A client never leaves its cluster while that confirms a quorum and is not superseded. Silence alone is no reason to leave
// either: a retired member that has bootstrapped an empty cluster responds all the time, also while the real cluster restarts.
func Choose(own Choice, votes []Vote, configured int) Choice {
	var t tally
	for _, v := range votes {
		if v.ID == own.ID && len(v.Ancestors) > len(own.Ancestors) {
			own.Lineage = v.Lineage // a standby gains an ancestor when it is promoted
		}
		if !v.Superseded {
			t = append(t, v)
		}
	}
	isSuperseded := slices.ContainsFunc(votes, func(v Vote) bool { return v.Superseded && v.ID == own.ID })
	works := t.hasQuorum(own.ID) && !isSuperseded
	if works && !own.Provisional {
		return own
	}
	switch l, ok := t.majority(own.Lineage, configured); {
	case ok && works && l.succeeds(own.Lineage): // a restored copy lacks the client's latest writes
		return own
	case ok:
		return Choice{Lineage: l}
	case works:
		return own
	}

	// Without a majority, only descent is evidence: a recovery, a restore or a promotion may leave a single member.
	isSilent := t.support(own.ID) == 0
	if l, ok := t.newest(func(l Lineage) bool {
		// If a restore is repeated, its second result descends from the backup, but not from the first result.
		return l.succeeds(own.Lineage) || (isSilent && l.Compare(own.Lineage) == Diverged)
	}); ok {
		return Choice{Lineage: l}
	}

	// The data of a standby may not name its source. So the client of a superseded cluster chooses as a new one does.
	if own.ID.IsZero() || isSuperseded {
		if l, ok := t.newest(func(l Lineage) bool { return l.ID != own.ID && !own.succeeds(l) }); ok {
			return Choice{Lineage: l, Provisional: true}
		}
	}
	return own
}

// A tally is the votes of the members that are not superseded.
type tally []Vote

func (t tally) count(matches func(Vote) bool) (n int) {
	for _, v := range t {
		if matches(v) {
			n++
		}
	}
	return n
}

func (t tally) support(id ID) int { return t.count(func(v Vote) bool { return v.ID == id }) }

func (t tally) hasQuorum(id ID) bool {
	return slices.ContainsFunc(t, func(v Vote) bool { return v.ID == id && v.HasQuorum })
}

// majority returns the lineage of most configured endpoints, if a client of own may use it.
func (t tally) majority(own Lineage, configured int) (_ Lineage, ok bool) {
	for _, v := range t {
		switch n := t.count(func(other Vote) bool { return other.ID == v.ID && !other.Discovered }); {
		case 2*n <= configured:
		case t.support(v.ID) < t.support(own.ID):
			// The client has discovered more members of its own cluster.
		case t.support(own.ID) > 0 && own.succeeds(v.Lineage):
			// Members that return after their cluster was recovered without them must not win its clients back.
		default:
			return v.Lineage, true
		}
	}
	return Lineage{}, false
}

// newest returns the only eligible lineage that no other one has replaced. A descendant does not replace a cluster that
// still has its quorum.
func (t tally) newest(isEligible func(Lineage) bool) (found Lineage, ok bool) {
	for _, v := range t {
		isContinued := slices.ContainsFunc(t, func(other Vote) bool { return other.succeeds(v.Lineage) })
		switch {
		case !isEligible(v.Lineage):
		case isContinued && !t.hasQuorum(v.ID):
		case ok && found.ID != v.ID:
			return Lineage{}, false
		default:
			found, ok = v.Lineage, true
		}
	}
	return found, ok
}

func (l Lineage) succeeds(other Lineage) bool { return l.Compare(other) == Descendant }

// PromotedFrom returns the lineage that a promoted standby reports to its clients, in which its source is an ancestor. The
// standby does not record the revision of its promotion, so the result claims no common revision, and is never stored.
func (l Lineage) PromotedFrom(source ID) Lineage {
	if !source.IsZero() {
		l.Ancestors = append([]Ancestor{{ID: source}}, l.Ancestors[:min(len(l.Ancestors), AncestorsMax-1)]...)
	}
	return l
}

// IsPromotedFrom reports whether l is a result of PromotedFrom for a source.
func (l Lineage) IsPromotedFrom(source ID) bool {
	return slices.Contains(l.Ancestors, Ancestor{ID: source})
}
