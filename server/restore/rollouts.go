package restore

import (
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/state"
)

// endRollouts withdraws the candidates in the loaded data, and releases the locks of their publishers. Such a rollout has
// usually ended long ago, and its candidate may be the very change that the restore undoes.
func endRollouts(l *state.Loader) error { return l.RevokeLeasesOf(release.IsLock) }
