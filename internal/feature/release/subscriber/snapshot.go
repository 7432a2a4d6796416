package subscriber

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A Snapshot is the keys of a target at one revision, with the changes of its selection.
type Snapshot struct {
	release.Selection
	Keys     map[string][]byte // the values are shared, and must not be modified
	Revision int64
	Lineage  lineage.ID      // zero if the store has none
	Source   lineage.Source  // of the target's data, as far as this process has seen it
	Reset    bool            // the keys were read again since the last snapshot
	Err      error           // the selection could not be read, so Apply must not use the keys
	Outline  release.Outline // for Target.Kept of a later process; zero for a candidate

	isMissing     bool     // see lineage.Overlap
	absent        []uint32 // the checksums of the held release's keys that the snapshot lacks
	target        *Target
	count         int64 // the number of keys with the target's prefixes, including unselected ones
	replaced      bool  // the keys were read from another cluster, or from a restored one
	changed, asOf int64 // the revision of the last change, and one at which all keys were still current
	store         kvstore.Store
	timeout       time.Duration
}

// held is the last content, other than a candidate, that a target has applied successfully, and what is known about its origin.
//
// Normally a target needs no such memory: it applies each snapshot, and undoes a candidate by applying the folder again. That fails
// once the store has lost the folder, because the snapshot is then empty or incomplete. So each snapshot is compared with the held
// content, and lineage.Gap decides whether the missing keys were deleted or lost. If they were lost, the target keeps what it has, and
// a withdrawn candidate is undone with the held keys.
type held struct {
	keys      map[string][]byte // nil if there are none, or if they are unknown
	lineageID lineage.ID        // of the store that had them
	outline   release.Outline   // of what is installed, even if that is not healthy
	source    lineage.Source
	displaced bool // a candidate has been tried since, so the keys may no longer be installed
}

// receive sets the source of a snapshot.
//
// A candidate cannot be undone by going back to a folder that its store has lost, because that would empty the target. So
// receive then puts the held keys into the snapshot, and returns true.
func (h *held) receive(s *Snapshot) (restored bool) {
	if h.source == lineage.SameSource && s.replaced {
		h.source = lineage.OtherSource
	}
	h.source = cmp.Or(h.source, lineage.SourceOf(h.lineageID, s.Lineage))
	if len(s.Keys) > 0 { // for an empty folder, each target has its own record
		h.source = cmp.Or(h.source, lineage.SourceOf(h.outline.Lineage, s.Lineage))
	}
	h.compare(s)
	// Once the store has the folder, it counts as the source of the target's data. A candidate does not prove that, because its own
	// changes may be the only keys. The exception is a target that knows no earlier content, and so has nothing else to return to.
	knowsNothing := h.source == lineage.UnknownSource && h.keys == nil && h.outline.IsZero()
	if !s.isMissing && (!s.IsCandidate() || knowsNothing) {
		h.source = lineage.SameSource
	}
	s.Source = h.source

	gap := lineage.Gap{Missing: s.isMissing && h.keys != nil, Source: h.source}
	restored = h.displaced && !s.IsCandidate() && s.Err == nil && gap.Decide() != lineage.Apply
	if restored {
		s.Keys, s.Lineage, s.Outline, s.isMissing = h.keys, h.lineageID, h.outline, false
	}
	return restored
}

// compare sets the outline of a snapshot, and determines which of the held keys it lacks.
func (h *held) compare(s *Snapshot) {
	overlap := lineage.Overlap{Stored: len(s.Keys), HasRelease: s.HasRelease()}
	if !s.IsCandidate() {
		s.absent = h.outline.AbsentFrom(s.Keys)
		overlap.Released, overlap.Common = len(h.outline.Keys), len(h.outline.Keys)-len(s.absent)
		// A copy remains a release while the releases are unreadable, as they may be in a new store before the keys are read there.
		if wasRelease := !h.outline.IsZero() && h.outline.Lineage == s.Lineage; wasRelease || s.HasRelease() {
			s.Outline = release.OutlineOf(s.Lineage, s.Keys)
		}
	}
	s.isMissing = overlap.IsMissing()
}

// record notes the result of an attempt.
func (h *held) record(s *Snapshot, failure error) {
	switch {
	case s.IsCandidate():
		h.displaced = true
	case failure == nil && len(s.Keys) > 0:
		*h = held{keys: s.Keys, lineageID: s.Lineage, outline: s.Outline, source: h.source}
	case failure == nil && h.source != lineage.OtherSource:
		*h = held{source: h.source}
	}
}

// Keeps reports whether a target that has data keeps it instead of applying the snapshot. recorded is the source of that data
// according to an earlier process. If neither knows it, Keeps searches the history: the folder may also be mistyped.
func (s *Snapshot) Keeps(ctx context.Context, recorded lineage.Source) (bool, error) {
	return release.KeepsData(lineage.Gap{Missing: s.isMissing, Source: cmp.Or(s.Source, recorded)}, func() (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		isGone := s.target.selects
		if len(s.Keys) > 0 {
			isGone = func(key string) bool { return slices.Contains(s.absent, release.ChecksumOf(key)) }
		}
		for _, prefix := range s.target.Prefixes {
			found, err := view.HasHistory(ctx, s.store, prefix, isGone)
			if err != nil {
				return false, fmt.Errorf("checking whether %q has had keys: %w", prefix, err)
			}
			if found {
				return true, nil
			}
		}
		return false, nil
	})
}

// WasPromoted reports whether an earlier candidate of the snapshot's store has been promoted. It makes a request only if a
// later release is current. A candidate whose record is gone or may not be read counts as withdrawn.
func (s *Snapshot) WasPromoted(ctx context.Context, number int64) (bool, error) {
	if number >= s.Current {
		return number == s.Current, nil
	}
	r, _, err := release.Folder{Store: s.store, Prefix: s.target.Folder(), Timeout: s.timeout}.ReadRecord(ctx, number)
	if err != nil && !release.IsDenial(err) {
		return false, fmt.Errorf("checking whether release %d was promoted: %w", number, err)
	}
	return r.Status == release.Released, nil
}
