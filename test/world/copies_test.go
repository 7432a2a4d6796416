//go:build process

package world

import (
	"fmt"
	"slices"
	"strings"
	"sync"
)

// copies are the contents that a machine has loaded. It may have stored any of them, because a cache lags
// behind, and a promotion needs no reload.
type copies struct {
	mu     sync.Mutex
	all    []settings
	isHeld bool // one of them was not a candidate
}

// record notes that the machine has loaded some settings.
func (c *copies) record(s settings, isCandidate bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all, c.isHeld = append(c.all, s), c.isHeld || !isCandidate && len(s) > 0
}

// yieldTo reports whether the machine may take the settings of a new store that has no release yet. A poll carries only the
// number of its keys.
func (c *copies) yieldTo(next settings, isPoller bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.isHeld || slices.ContainsFunc(c.all, func(held settings) bool {
		common := 0
		for name := range next {
			if _, ok := held[name]; ok || isPoller && !strings.HasPrefix(folderPrefix+name, subfolderPrefix) {
				common++
			}
		}
		return 2*common > len(held) || held.version() == "" && len(next) > 0
	})
}

// copies returns what the service must not lose with the store.
func (s *service) copies() *copies {
	if s.original != "" { // clones share a machine, and not all have a cache
		return &s.cloneCopies
	}
	return &s.p.copies
}

// checkOrigin returns an error if settings are not from any release, unless the loss of the store justifies that.
func (s *service) checkOrigin(next settings) error {
	switch w := s.p.w; {
	case next.version() != "":
	case !w.emptied.Load():
		return fmt.Errorf("%s got %v, which the folder never held", s.p.name, next)
	case w.exempts("a rollback to the first content of a new store", w.releases.restoresStrays.Load() && len(next) > 0):
	case !s.copies().yieldTo(next, strings.HasPrefix(s.p.name, "poller")):
		return fmt.Errorf("%s has given up its release for %v, which was written after the loss of the store", s.p.name, next)
	}
	return nil
}
