package world

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// A pickyRelease is a good release that is healthy only on its first machine while it is a candidate. Bad releases never
// get beyond the first stage, so only this one shows whether later stages notice a failure.
type pickyRelease struct {
	version   string
	canary    atomic.Pointer[machine]
	hasFailed atomic.Bool
}

func releasePicky(w *world, _ string, _ time.Duration) {
	r, began := &pickyRelease{version: w.newName(goodRelease)}, w.now()
	w.releases.picky.Store(r.version, r)
	defer w.releases.picky.Delete(r.version)
	err := w.rollOut(r.version, 0)
	if !r.hasFailed.Load() {
		return
	}
	w.tally.add(succeeded+"picky-release", 1)
	if err == nil && w.isCalmSince(began) && !w.releases.cloned.Load() { // a fault may keep the failure from being reported
		w.broken(containedReleases, fmt.Errorf("the release %s was promoted after a failure in a later stage", r.version))
	}
}

// failsOn reports whether the health check of a machine fails.
func (r *pickyRelease) failsOn(ctx context.Context, m *machine) bool {
	if r.canary.CompareAndSwap(nil, m) || r.canary.Load() == m || m.isExcused() {
		return false
	}
	if m.w.unfinishedRelease(folderPrefix) != 0 || !m.w.storesOtherVersion(ctx, r.version) {
		return false
	}
	r.hasFailed.Store(true)
	return true
}
