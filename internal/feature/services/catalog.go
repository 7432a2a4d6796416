package services

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/view"
)

// Service is an immutable list of the instances of a service.
type Service struct {
	Name      string
	Revision  int64      // at least the revision of the service's last change
	Instances []Instance // sorted by ID

	// Routed are the instances that should get traffic: the passing instances or, if there are none, the silent
	// instances that no other has outlived (see fallback.go). They are sorted by ID.
	Routed []Instance

	targets struct {
		sync.Once
		byTag map[string]*Targets
	}
}

// Tagged returns the instances that have all the tags.
func Tagged(instances []Instance, tags ...string) []Instance {
	if len(tags) == 0 {
		return instances
	}
	found := []Instance{}
	for _, in := range instances {
		if !slices.ContainsFunc(tags, func(tag string) bool { return !slices.Contains(in.Tags, tag) }) {
			found = append(found, in)
		}
	}
	return found
}

// Count returns the number of instances with each status.
func (s *Service) Count() map[Status]int {
	counts := map[Status]int{}
	for _, status := range Statuses {
		counts[status] = 0
	}
	for i := range s.Instances {
		counts[s.Instances[i].Status]++
	}
	return counts
}

// Down reports whether no instance is passing, although at least one is not drained.
func (s *Service) Down() bool {
	counts := s.Count()
	return counts[Passing] == 0 && counts[Drained] < len(s.Instances)
}

// Catalog is a copy of the keys of services. It is safe for concurrent use, and works when zero.
type Catalog struct {
	mu            sync.RWMutex
	services      map[string]*entries
	revision      int64
	changed       int64     // the revision of the last change of any service
	removed       int64     // the revision to report for a service without keys
	asOf          time.Time // the catalog contains all changes made before this time
	lost          lost
	interruptions atomic.Int64        // counts the calls of interrupt
	waiting       map[string]*waiters // by the name of a service; "": for all
}

// entries are the keys of one service.
type entries struct {
	byID     map[string]*entry
	revision int64
	passed   time.Time               // the latest time at which an instance is known to have passed
	list     atomic.Pointer[Service] // built on demand, so that a change costs the same in a service of any size
}

type entry struct {
	stored
	withdrawn *time.Time // when the catalog last saw one of the instance's keys deleted
	changed   time.Time  // its keys have been the same since this time, or longer
	isLost    bool       // its keys are from an earlier store; see lost.go

	renewed atomic.Int64 // when this host last saw the record written or renewed its lease, in Unix seconds
}

type waiters struct {
	changed chan struct{}
	count   int
}

// Read returns a catalog with the current keys of one service, or of all if name is empty.
func Read(ctx context.Context, store kvstore.Store, name string, timeout time.Duration) (*Catalog, error) {
	key, end := Range(name)
	kvs, header, err := view.Read(ctx, store, key, end, timeout)
	if err != nil {
		return nil, err
	}
	c := new(Catalog)
	c.Apply(view.ResetTo(kvs, header.Revision))
	return c, nil
}

// Apply applies an update of a view, and reports whether a service may have changed.
func (c *Catalog) Apply(u view.Update) (changed bool) {
	if u.Reset {
		c.reset(u)
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.revision = u.Revision
	seen := now()
	for _, e := range u.Events {
		if name, ok := applyEvent(c.services, e, &seen); ok {
			if c.changed = e.Kv.ModRevision; c.services[name] == nil {
				c.removed = c.changed
			}
			c.notify(name)
		}
	}
	c.notify("")
	return c.expireLost(time.Now()) || len(u.Events) > 0
}

// applyEvent returns the name of the service that the event has changed, if any.
func applyEvent(services map[string]*entries, e *mvccpb.Event, seen *time.Time) (name string, ok bool) {
	k, name, id, ok := parseKey(e.Kv.Key)
	if !ok {
		return "", false
	}
	s := services[name]
	if s == nil {
		s = &entries{byID: map[string]*entry{}}
		services[name] = s
	}
	in := s.byID[id]
	if in == nil || in.isLost {
		in = new(entry)
		s.byID[id] = in
	}
	if seen != nil {
		s.observe(in, k, e, time.Now())
	}
	if e.Type == mvccpb.PUT {
		in.set(k, e.Kv)
		if k == recordKey && seen != nil {
			in.renewed.Store(seen.Unix())
		}
	} else {
		in.set(k, nil)
		in.withdrawn = seen
	}
	if in.keys == [3]*mvccpb.KeyValue{} {
		delete(s.byID, id)
		if len(s.byID) == 0 {
			delete(services, name)
		}
	}
	s.revision = e.Kv.ModRevision
	s.list.Store(nil)
	return name, true
}

// reset replaces all keys. A service whose keys are the same keeps its revision, so its long polls continue.
func (c *Catalog) reset(u view.Update) {
	services := map[string]*entries{}
	for _, e := range u.Events {
		applyEvent(services, e, nil)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keepLost(services, u, time.Now())
	for name, s := range services {
		s.revision = u.Revision // a deletion may be newer than all remaining keys
		old := c.services[name]
		s.inherit(old, time.Now())
		if old != nil && old.revision <= u.Revision && maps.EqualFunc(old.byID, s.byID, sameKeys) {
			services[name] = old
		}
	}
	c.services, c.revision, c.changed, c.removed = services, u.Revision, u.Revision, u.Revision
	for name := range c.waiting {
		c.notify(name)
	}
}

func sameKeys(a, b *entry) bool {
	return a.isLost == b.isLost && slices.EqualFunc(a.keys[:], b.keys[:], func(a, b *mvccpb.KeyValue) bool {
		return a.GetModRevision() == b.GetModRevision() && a.GetLease() == b.GetLease() &&
			slices.Equal(a.GetValue(), b.GetValue())
	})
}

func (c *Catalog) notify(name string) {
	if w := c.waiting[name]; w != nil {
		close(w.changed)
		delete(c.waiting, name)
	}
}

// Service returns the instances of a service. An unknown service has none.
func (c *Catalog) Service(name string) *Service {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.service(name)
}

func (c *Catalog) service(name string) *Service {
	s := c.services[name]
	if s == nil {
		return &Service{Name: name, Revision: c.removed, Instances: []Instance{}, Routed: []Instance{}}
	}
	if list := s.list.Load(); list != nil {
		return list
	}
	list := &Service{Name: name, Revision: s.revision, Instances: make([]Instance, 0, len(s.byID))}
	for _, id := range slices.Sorted(maps.Keys(s.byID)) {
		if in, ok := s.byID[id].instance(id, s.byID[id].withdrawn); ok {
			list.Instances = append(list.Instances, in)
		}
	}
	if list.Routed = withStatus(list.Instances, Passing); len(list.Routed) == 0 {
		list.Routed = s.fallback(list.Instances)
	}
	s.list.Store(list)
	return list
}

func withStatus(instances []Instance, status Status) []Instance {
	other := func(in Instance) bool { return in.Status != status }
	if !slices.ContainsFunc(instances, other) {
		return instances
	}
	return slices.DeleteFunc(slices.Clone(instances), other)
}

// Services returns all services with instances, sorted by name, and the revision of their last change.
func (c *Catalog) Services() (all []*Service, revision int64) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for name := range c.services {
		if s := c.service(name); len(s.Instances) > 0 {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b *Service) int { return strings.Compare(a.Name, b.Name) })
	return all, c.changed
}

// stored returns the keys that an instance has in the store, and its entry.renewed.
func (c *Catalog) stored(service, id string) (s stored, renewed *atomic.Int64) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if all := c.services[service]; all != nil && all.byID[id] != nil && !all.byID[id].isLost {
		return all.byID[id].stored, &all.byID[id].renewed
	}
	return stored{}, nil
}

// lagMax is how long the catalog may take to reach a revision that a client has seen elsewhere.
const lagMax = 2 * time.Second

// awaitChange waits until a service, or any if name is empty, has changed after a revision, or until ctx ends.
// It also returns if the store has not reached that revision, which means that it was restored.
func (c *Catalog) awaitChange(ctx context.Context, name string, since int64) {
	interruptions := c.interruptions.Load()
	if !c.awaitRevision(ctx, since) {
		return
	}
	var first *entries
	c.await(ctx, name, func() bool {
		s := c.services[name]
		switch first = cmp.Or(first, s); {
		case c.revision < since, s != first: // a restore can replace the keys without raising the revision
			return true
		case c.interruptions.Load() != interruptions:
			return true
		case name == "":
			return c.changed > since
		case s == nil:
			return c.removed > since
		}
		return s.revision > since
	})
}

// interrupt ends the current calls of awaitChange.
func (c *Catalog) interrupt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.interruptLocked()
}

func (c *Catalog) interruptLocked() {
	c.interruptions.Add(1)
	for name := range c.waiting {
		c.notify(name)
	}
}

// awaitRevision reports whether the catalog reaches a revision within lagMax.
func (c *Catalog) awaitRevision(ctx context.Context, revision int64) bool {
	ctx, cancel := context.WithTimeout(ctx, lagMax)
	defer cancel()
	return c.await(ctx, "", func() bool { return c.revision >= revision })
}

// confirm records that the catalog contains all changes that were made before a time.
func (c *Catalog) confirm(asOf time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asOf = asOf
	c.notify("")
}

// awaitConfirmation reports whether confirm is called with a time that is not before t, before ctx ends.
func (c *Catalog) awaitConfirmation(ctx context.Context, t time.Time) bool {
	return c.await(ctx, "", func() bool { return !c.asOf.Before(t) })
}

// await calls done, with the lock held, after each change of a service, until it returns true or ctx ends.
func (c *Catalog) await(ctx context.Context, name string, done func() bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !done() {
		if ctx.Err() != nil {
			return false
		}
		w := c.waiting[name]
		if w == nil {
			w = (&waiters{changed: make(chan struct{})})
			if c.waiting == nil {
				c.waiting = map[string]*waiters{}
			}
			c.waiting[name] = w
		}
		w.count++
		c.mu.Unlock()
		select {
		case <-w.changed:
		case <-ctx.Done():
		}
		c.mu.Lock()
		if w.count--; w.count == 0 && c.waiting[name] == w {
			delete(c.waiting, name)
		}
	}
	return true
}
