package lineage

import "slices"

// A Vote is the lineage that one endpoint of a client has reported.
type Vote struct {
	Lineage
	Discovered bool // the client has found the endpoint in a list of members, rather than in its configuration
	Superseded bool // a standby has replaced its cluster
}

// Choose returns the lineage that a client uses from now on. own is the one that it has used so far, or zero. votes are the
// responses of its endpoints, of which configured is the number in its configuration. The result is zero if the client has no
// lineage yet, and the votes do not determine one.
//
// Silence is never a reason to leave a lineage: a retired member that has bootstrapped an empty cluster responds all the time,
// also while the real cluster restarts.
func Choose(own Lineage, votes []Vote, configured int) Lineage {
	// A superseded cluster releases its clients. Their endpoints may list its members beside those of the standby.
	isReleased := slices.ContainsFunc(votes, func(v Vote) bool { return v.Superseded && v.ID == own.ID })
	votes = slices.DeleteFunc(slices.Clone(votes), func(v Vote) bool { return v.Superseded })
	support := func(l Lineage) (all, amongConfigured int) {
		for _, v := range votes {
			if v.ID == l.ID {
				all++
				if !v.Discovered {
					amongConfigured++
				}
			}
		}
		return all, amongConfigured
	}
	ownSupport, _ := support(own)
	for _, v := range votes {
		// Members that return after their cluster was recovered without them must not win its clients back.
		isObsolete := ownSupport > 0 && own.succeeds(v.Lineage)
		if all, n := support(v.Lineage); 2*n > configured && all >= ownSupport && !isObsolete {
			return v.Lineage
		}
	}

	// Without a majority, only descent is evidence: a recovery or a restore may leave a single member.
	var newest []Lineage
	for _, v := range votes {
		isContinued := slices.ContainsFunc(votes, func(other Vote) bool { return other.succeeds(v.Lineage) })
		// If a restore is repeated, its second result descends from the backup, but not from the first result.
		succeedsOwn := own.ID.IsZero() || isReleased || v.succeeds(own) || (ownSupport == 0 && v.Compare(own) == Diverged)
		isListed := slices.ContainsFunc(newest, func(l Lineage) bool { return l.ID == v.ID })
		if succeedsOwn && !isContinued && !isListed && !own.succeeds(v.Lineage) {
			newest = append(newest, v.Lineage)
		}
	}
	if len(newest) == 1 {
		return newest[0]
	}
	return own
}

func (l Lineage) succeeds(other Lineage) bool { return l.Compare(other) == Descendant }
