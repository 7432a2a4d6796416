package subscriber

import (
	"context"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A copy may contain a part of a release, which only the state of its own store completes.
func TestSelect_RejectsTheStateOfAnotherStore(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		former, p := lineage.ID{1}, newParticipant(f.Folder, "m")
		if _, err := p.Select(t.Context(), former, 100, 100); err != release.ErrStale {
			t.Errorf("with a store that has not reached the copy's revision: %v", err)
		}
		p.set(release.State{Revision: 200, LineageID: lineage.ID{2}}, true, false)
		if _, err := p.Select(t.Context(), former, 100, 100); err != release.ErrStale {
			t.Errorf("with a state of another lineage: %v", err)
		}
		_, err := p.Select(t.Context(), lineage.ID{2}, 100, 100)
		must(t, err)
	})
}

// A new process reads the state itself until its watch has begun. If the store is lost before that, the release in that state must
// not make stray keys of the next store pass for the folder.
func TestSelect_KeepsTheLineageOfAStateThatItHasRead(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.publish()
		p, revision := newParticipant(f.Folder, "m"), f.revision(t)
		s, err := p.Select(t.Context(), lineage.ID{1}, revision, revision)
		must(t, err)
		equal(t, s.HasRelease(), true)
		_, err = p.Select(t.Context(), lineage.ID{2}, revision, revision)
		equal(t, err, release.ErrStale)

		p.set(release.State{Revision: 1, LineageID: lineage.ID{2}}, true, false)
		late := p.set(release.State{Revision: revision, LineageID: lineage.ID{1}}, false, false)
		equal(t, late.Revision, 1)
	})
}

func TestSelectRelease_ReadsTheStateAgainIfAStoreWithoutALineageWasReplaced(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		empty := f.revision(t)
		f.publish()
		released, err := f.ReadStateAt(t.Context(), f.revision(t))
		must(t, err)
		released.HeadRevision = empty // the new store has passed that revision
		hasRelease := func(former, next lineage.ID, replaced bool) bool {
			target := &Target{Prefixes: []string{f.Prefix}, participant: newParticipant(f.Folder, "m")}
			released.LineageID = former
			target.participant.set(released, true, false)
			s := &Snapshot{Lineage: next, replaced: replaced, changed: empty, asOf: empty}
			equal(t, target.selectRelease(t.Context(), s), true)
			return s.HasRelease()
		}
		none, some := lineage.ID{}, lineage.ID{1}
		equal(t, hasRelease(none, none, false), true)
		equal(t, hasRelease(none, none, true), false)
		equal(t, hasRelease(none, some, true), false)
		equal(t, hasRelease(some, none, true), false)
	})
}

func (f fixture) revision(t *testing.T) int64 {
	r, err := f.Store.KV.Range(t.Context(), txn.Prefix(f.Prefix))
	must(t, err)
	return r.Header.Revision
}

func TestSubscriber_ReadsNoReleasesWithoutAGrant(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put(f.Key(release.HeadKey), []byte("a read would fail"), 0))
		f.MayRead = func(context.Context, string) bool { return false }
		_, err := newParticipant(f.Folder, "m").Select(t.Context(), lineage.ID{}, 1, 2)
		must(t, err)
		reader := plainReader{folder: f.Folder}
		reader.headFor(t.Context(), &Snapshot{Keys: map[string][]byte{"/c/a": nil}, changed: 2}, held{})
		equal(t, reader.denied, true)
	})
}
