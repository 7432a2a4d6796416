package release

import (
	"context"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// A Snapshot is the keys of a target at one revision, with the changes of its selection.
type Snapshot struct {
	Selection
	Keys     map[string][]byte // the values are shared, and must not be modified
	Revision int64
	History  lineage.ID // zero if the store has none
	Reset    bool       // the keys were read again since the last snapshot
	Err      error      // the selection could not be read, so Apply must not use the keys

	target        *Target
	count         int64 // the number of keys with the target's prefixes, including unselected ones
	replaced      bool  // the keys were read from another cluster, or from a restored one
	changed, asOf int64 // the revision of the last change, and one at which all keys were still current
	presence      presence
	store         coord.Store
	timeout       time.Duration
}

// presence is what a target has seen of the existence of its keys.
type presence int

const (
	neverSeen presence = iota // it has had no keys yet
	seen                      // it has keys, or has seen their deletion
	orphaned                  // its keys have disappeared together with their store
)

// after returns the presence once a target has received a snapshot.
func (p presence) after(s *Snapshot) presence {
	switch {
	case len(s.Keys) > 0 && (p == neverSeen || !s.IsCandidate()): // a candidate does not show that the folder has keys
		return seen
	case p == seen && s.replaced:
		return orphaned
	}
	return p
}

// fallback lets a target undo a candidate in a store that lacks its keys. Going back to that store's folder would empty
// the target, so it goes back to the keys that it had before.
type fallback struct {
	keys    map[string][]byte // the last that were applied without a candidate
	history lineage.ID
	due     bool // a candidate was tried since
}

// fill puts the earlier keys into a snapshot that has to undo a candidate without any, and reports whether it did.
func (f *fallback) fill(s *Snapshot) bool {
	if !f.due || f.keys == nil || s.presence != orphaned || s.IsCandidate() || s.Err != nil {
		return false
	}
	s.Keys, s.History = f.keys, f.history
	return true
}

// record notes the result of an attempt.
func (f *fallback) record(s *Snapshot, failure error) {
	switch {
	case s.IsCandidate():
		f.due = true
	case failure == nil && len(s.Keys) > 0:
		*f = fallback{keys: s.Keys, history: s.History}
	case failure == nil && s.presence == seen:
		*f = fallback{}
	}
}

// Origin says where the data came from that a target has kept from an earlier process.
type Origin int

const (
	UnknownOrigin Origin = iota
	SameOrigin           // this folder of this store
	OtherOrigin
)

// IsDeletion reports whether a snapshot without keys may replace the data of its target. That requires evidence that
// this store has had the keys: otherwise the folder may be mistyped, or the server may have lost its disk.
func (s *Snapshot) IsDeletion(ctx context.Context, kept Origin) (bool, error) {
	switch {
	case s.presence != neverSeen:
		return s.presence == seen, nil
	case kept != UnknownOrigin:
		return kept == SameOrigin, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	for _, prefix := range s.target.Prefixes {
		found, err := view.HasHistory(ctx, s.store, prefix, s.target.selects)
		if err != nil {
			return false, fmt.Errorf("checking whether %q has had keys: %w", prefix, err)
		}
		if found {
			return true, nil
		}
	}
	return false, nil
}
