package services

import (
	"time"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A store that has lost its disk has no instances, although they all run. Each registers again with its next heartbeat. Until
// then, a catalog keeps it as a lost instance, so that the service does not lose its traffic or send all of it to the first
// instance that returns.
//
// A restored store that has an unchanged instance of a service has not lost that service, and its list applies at once.

// expiryInterval is the minimum time between two searches for overdue instances. Each visits the whole catalog.
const expiryInterval = time.Second

// lost has the times that apply to all lost instances of a catalog.
type lost struct {
	since    time.Time // the store has been reachable since then; zero if there are no such instances
	searched time.Time
}

// gap compares an instance with a store that lacks it.
func (in *entry) gap(source lineage.Source, waited time.Duration) lineage.Gap {
	ttl := DefaultTTL
	if in.record != nil {
		ttl = time.Duration(in.record.TTL) * time.Second
	}
	// The budget of a client may delay its return.
	return lineage.Gap{Missing: true, Source: source, Renewal: ttl + heartbeat.DelayMax, Waited: waited}
}

// keepLost adds the lost instances to the services of a reset. c.mu is held.
func (c *Catalog) keepLost(services map[string]*entries, u view.Update, now time.Time) {
	c.lost = lost{}
	if u.Revision == 0 { // the reset discards the catalog
		return
	}
	for name, old := range c.services {
		s := services[name]
		if s == nil {
			s = &entries{byID: map[string]*entry{}}
		}
		isReplaced := u.Replaced && !s.sharesInstance(old)
		for id, in := range old.byID {
			source := lineage.SameSource
			if isReplaced || in.isLost {
				source = lineage.OtherSource
			}
			if s.byID[id] != nil || in.gap(source, 0).Decide() == lineage.Apply {
				continue
			}
			kept := &entry{stored: in.stored, withdrawn: in.withdrawn, isLost: true}
			if in.record != nil && in.record.Leader { // the new store may elect another leader at once
				kept.set(endpointKey, nil)
			}
			// Each reset follows an outage, during which no heartbeat may have arrived. So the wait begins again.
			s.byID[id], services[name], c.lost.since = kept, s, now
		}
	}
}

func (s *entries) sharesInstance(other *entries) bool {
	for id, in := range s.byID {
		if same := other.byID[id]; same != nil && sameKeys(in, same) {
			return true
		}
	}
	return false
}

// expireLost removes the lost instances whose heartbeat is overdue, and reports whether there were any. c.mu is held.
func (c *Catalog) expireLost(now time.Time) (removed bool) {
	if c.lost.since.IsZero() || now.Sub(c.lost.searched) < expiryInterval {
		return false
	}
	remain := false
	for name, s := range c.services {
		for id, in := range s.byID {
			switch {
			case !in.isLost:
			case in.gap(lineage.OtherSource, now.Sub(c.lost.since)).Decide() == lineage.Apply:
				delete(s.byID, id)
				s.list.Store(nil)
				s.revision, c.changed, removed = c.revision, c.revision, true
			default:
				remain = true
			}
		}
		if len(s.byID) == 0 {
			delete(c.services, name)
			c.removed = c.revision
		}
	}
	c.lost.searched = now
	if !remain {
		c.lost = lost{}
	}
	if removed { // the removal has no revision of its own, so a long poll might not notice it
		c.interruptLocked()
	}
	return removed
}
