package release

import (
	"testing"

	"github.com/kvorum/kvorum/internal/rules/lineage"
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
