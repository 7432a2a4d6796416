package lineage

import (
	"cmp"
	"slices"
)

// Relation is how one lineage, or one copy of data, relates to another.
type Relation uint8

const (
	Unknown    Relation = iota // an ID is missing, so they may or may not be the same
	Same                       // one lineage
	AncestorOf                 // the other one continues this one
	Descendant                 // this one continues the other one
	Diverged                   // both continue a common lineage, or each has changes that the other lacks
	Foreign                    // they have nothing in common
)

func (r Relation) String() string {
	return [...]string{"unknown", "same history", "ancestor", "descendant", "diverged", "foreign"}[r]
}

// Different reports whether the lineages are certainly not the same. Only Same proves the opposite.
func (r Relation) Different() bool { return r != Unknown && r != Same }

// Compare returns how the lineage l relates to another. It is the only comparison of lineages: peers, repairs and
// the tools for stopped members and backups all use it.
func (l Lineage) Compare(other Lineage) Relation {
	_, ancestor := other.Shares(l.ID)
	_, descendant := l.Shares(other.ID)
	switch {
	case l.mayBecome(other) || other.mayBecome(l):
		return Unknown
	case l.ID == other.ID:
		return Same
	case ancestor:
		return AncestorOf
	case descendant:
		return Descendant
	case slices.ContainsFunc(l.Ancestors, other.descendsFrom):
		return Diverged
	}
	return Foreign
}

// descendsFrom reports whether a is certainly an ancestor of l. Unrelated etcd clusters can have equal positions.
func (l Lineage) descendsFrom(a Ancestor) bool {
	_, shared := l.Shares(a.ID)
	_, position := a.ID.etcd()
	return shared && !position
}

// mayBecome reports whether l has no ID yet, and may get that of other. Restored data can only get the ID of a
// cluster that was restored from the same source.
func (l Lineage) mayBecome(other Lineage) bool {
	return l.ID.IsZero() &&
		(other.ID.IsZero() || l.Origin != Restored || (other.Origin == Restored && l.Parent() == other.Parent()))
}

// Copy describes a copy of a cluster's data, such as a data directory or a backup.
type Copy struct {
	Lineage
	Revision    int64  // the last one that it contains
	Term, Index uint64 // position of its last log entry; both 0 if it has no log
}

// Compare returns how c relates to another copy. In contrast to its lineage, a copy is an ancestor only if it ends
// before the fork; otherwise the two have diverged.
//
// ahead is positive if c contains everything that the other one knows to be committed and may contain more, negative
// for the reverse, and otherwise 0. Within a lineage this is Raft's rule for elections: the later term wins, and then
// the longer log. Copies without a log are ordered by revision.
func (c Copy) Compare(other Copy) (r Relation, ahead int) {
	switch r = c.Lineage.Compare(other.Lineage); r {
	case Same:
		if c.Index == 0 || other.Index == 0 {
			return r, cmp.Compare(c.Revision, other.Revision)
		}
		return r, cmp.Or(cmp.Compare(c.Term, other.Term), cmp.Compare(c.Index, other.Index))
	case AncestorOf:
		if shared, _ := other.Shares(c.ID); c.Revision <= shared {
			return r, -1
		}
		return Diverged, 0
	case Descendant:
		if shared, _ := c.Shares(other.ID); other.Revision <= shared {
			return r, 1
		}
		return Diverged, 0
	}
	return r, 0
}
