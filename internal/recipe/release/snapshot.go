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
	case len(s.Keys) > 0:
		return seen
	case p == seen && s.replaced:
		return orphaned
	}
	return p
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
