package lineage

import "time"

// Source says whether a copy has its data from the store that responds now.
type Source uint8

const (
	UnknownSource Source = iota
	SameSource           // this store has had the data
	OtherSource          // the data is from another store, or from this one before a restore
)

// SourceOf returns the source of data that was copied from a store with the history ID recorded, for a store with the ID now.
func SourceOf(recorded, now ID) Source {
	switch {
	case recorded.IsZero() || now.IsZero():
		return UnknownSource
	case recorded == now:
		return SameSource
	}
	return OtherSource
}

// A Gap compares a copy of a folder or of a service with the store.
//
// The simple design makes each copy equal to the store. But a store that has lost its disk looks like one in which
// everything was deleted, and would erase the configuration and the instances of a whole fleet within a second. So the
// absence of data counts as a deletion only in a store that has had the data.
type Gap struct {
	Missing bool // the copy has data that the store lacks; for a folder, see Overlap
	Source  Source

	// Renewal is the time within which the owner of the data writes it again to a new store. It is zero if the data has no
	// such owner, as a folder. Waited is how long the store has been reachable without that write.
	Renewal, Waited time.Duration
}

// An Overlap compares the keys of a folder with those of a copy that has some.
type Overlap struct {
	Stored     int  // the number of keys in the store
	HasRelease bool // the store has a release of this same folder

	// Released is the number of keys in the copy if that is a release, and otherwise 0. The store has Common of them.
	Released, Common int
}

// IsMissing is Gap.Missing for a folder. Programs and other teams keep writing after the loss of a store, so a few keys do
// not show that a released folder is back. Without releases, nothing tells them from its intended content.
func (o Overlap) IsMissing() bool {
	switch {
	case o.Stored == 0:
		return true
	case o.Released == 0, o.HasRelease:
		return false
	}
	return 2*o.Common <= o.Released
}

// A Verdict says what a copy does with the content of a store.
type Verdict uint8

const (
	Apply Verdict = iota // it takes that content
	Keep                 // it keeps its data

	// Inquire means Keep, unless the caller can find the source in the store's history, and decides again.
	Inquire
)

// Decide chooses between applying and keeping. It is the only such rule: Follow, sync, export, the polls of machines and all
// catalogs of services use it, and differ only in what they can know about the source.
func (g Gap) Decide() Verdict {
	switch {
	case !g.Missing, g.Source == SameSource:
		return Apply
	case g.Renewal > 0 && g.Waited >= g.Renewal: // the owner is gone
		return Apply
	case g.Source == UnknownSource:
		return Inquire
	}
	return Keep
}
