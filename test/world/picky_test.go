//go:build process

package world

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A pickyRelease is a good release that works only on its first machine while it is a candidate. Bad releases never
// get beyond the first stage, so only this one shows whether later stages notice a failure, and what they tolerate.
type pickyRelease struct {
	kind   string // of the release that it resembles on other machines; it ends at most one process
	canary atomic.Pointer[machine]
	victim atomic.Pointer[machine] // the first on which it has failed

	reached sync.Map // the names of the machines that have loaded it
}

func releasePicky(w *world, _ string, _ time.Duration) {
	p, isAlone := w.newPipeline(goodRelease), w.isUndisturbed()
	p.canaries, p.picky, p.down = 1, &pickyRelease{kind: sickRelease}, make(chan struct{})
	defer close(p.down)
	if isAlone {
		p.picky.kind = pick(w.newRandom(), []string{sickRelease, crashingRelease, panickingRelease, exitingRelease})
	}
	w.rollOut(p, 0, isAlone)
	if isAlone && p.picky.failure() == sickRelease {
		w.broken(containedReleases, p.picky.checkReach(p.later[0], len(w.services())))
		w.tally.add(checked+"releases that fail in their second stage", 1)
	}
	if p.picky.failure() != "" {
		w.tally.add(succeeded+"picky-release", 1)
	}
}

// checkReach returns an error if a release that fails on all machines but its canary has gone beyond its second stage.
func (r *pickyRelease) checkReach(stage string, machines int) error {
	limit := int(atoi(stage))
	if percent, ok := strings.CutSuffix(stage, "%"); ok {
		limit = (machines*int(atoi(percent)) + 99) / 100
	}
	var names []any
	for name := range r.reached.Range {
		names = append(names, name)
	}
	if len(names) > limit {
		return fmt.Errorf("a release that fails in the stage %s has reached %v", stage, names)
	}
	return nil
}

// failure returns the kind of failure that has occurred, or "". r may be nil.
func (r *pickyRelease) failure() string {
	if r == nil || r.victim.Load() == nil {
		return ""
	}
	return r.kind
}

// dislikes reports whether the health check of a version fails on this machine only. It may end the process instead.
func (s *service) dislikes(ctx context.Context, version string) bool {
	m, w := s.p.machine, s.p.w
	by := w.releases.pipelineOf(version)
	r := by.picky
	if _, isRunning := w.releases.candidates.Load(version); r == nil || !isRunning {
		return false
	}
	if r.canary.CompareAndSwap(nil, m) || r.canary.Load() == m || m.isExcused() || m.isCloned() || s.original != "" {
		return false
	}
	if r.kind == panickingRelease && !s.p.canPanic() {
		return false
	}
	if !w.isUnpromoted(ctx, version) {
		return false
	}
	if r.victim.CompareAndSwap(nil, m) && r.kind != sickRelease {
		s.p.end(r.kind, by)
	}
	return r.kind == sickRelease
}
