package release

import (
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A copy may contain a part of a release, which only the state of its own store completes.
func TestSelect_RejectsTheStateOfAnotherStore(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		former, p := lineage.ID{1}, f.Participant("m")
		if _, err := p.Select(t.Context(), former, 100, 100); err != ErrStale {
			t.Errorf("with a store that has not reached the copy's revision: %v", err)
		}
		p.set(state{revision: 200, lineageID: lineage.ID{2}}, true, false)
		if _, err := p.Select(t.Context(), former, 100, 100); err != ErrStale {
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
		f.publish("a=1")
		p, revision := f.Participant("m"), f.revision(t)
		s, err := p.Select(t.Context(), lineage.ID{1}, revision, revision)
		must(t, err)
		equal(t, s.hasRelease(), true)
		_, err = p.Select(t.Context(), lineage.ID{2}, revision, revision)
		equal(t, err, ErrStale)

		p.set(state{revision: 1, lineageID: lineage.ID{2}}, true, false)
		late := p.set(state{revision: revision, lineageID: lineage.ID{1}}, false, false)
		equal(t, late.revision, 1)
	})
}

func TestSelectRelease_ReadsTheStateAgainIfAStoreWithoutALineageWasReplaced(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		empty := f.revision(t)
		f.publish("a=1")
		released, err := f.readStateAt(t.Context(), f.revision(t))
		must(t, err)
		released.headRevision = empty // the new store has passed that revision
		hasRelease := func(former, next lineage.ID, replaced bool) bool {
			target := &Target{Prefixes: []string{f.Prefix}, participant: f.Participant("m")}
			released.lineageID = former
			target.participant.set(released, true, false)
			s := &Snapshot{Lineage: next, replaced: replaced, changed: empty, asOf: empty}
			equal(t, target.selectRelease(t.Context(), s), true)
			return s.hasRelease()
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
