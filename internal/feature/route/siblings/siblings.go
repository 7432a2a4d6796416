// Package siblings lets the processes of one service on one machine, such as the workers of gunicorn, appear as one.
//
// The cluster stores one report for a machine and one record for an instance. If each process wrote those directly, the first to
// apply a release would confirm it for all, and the first to exit would withdraw the instance of all. The processes already share a
// proxy or member, so that server keeps a group of them in its memory, and writes on behalf of the whole group. Package release
// decides what a group reports, and package services when its instance is withdrawn.
//
// Nothing is stored, so a server that restarts has lost its groups. They form again within seconds, from the requests that each
// process repeats anyway. Until then, one process must not speak for the others. So each process of a group receives a token, and
// sends it back: a request with a token for an unknown group shows that siblings may still return.
//
// Processes that use different servers, addresses, host names or credentials are never siblings.
package siblings

import (
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/wake"
)

const (
	// Memory is how long a process is remembered after its last request, at least.
	Memory = time.Minute

	// processesMax limits the processes of one Groups. Further ones are served as if they had no siblings.
	processesMax = 100_000
)

// Options describe how often the processes of one kind send requests. Both fields are required.
type Options[P any] struct {
	// GapMax returns the time within which a live process sends its next request.
	GapMax func(Sibling[P]) time.Duration

	// Return is the time within which all processes reach a server that has restarted.
	Return time.Duration
}

// Groups holds the groups of one kind. Each process has a state of type P, and each group one of type G.
type Groups[P, G any] struct {
	// Immutable.
	options Options[P]
	created time.Time

	mu        sync.Mutex // also guards all groups and their siblings
	groups    map[groupKey]*group[P, G]
	processes int
	swept     time.Time
}

// NewGroups returns the groups of a server that is starting.
func NewGroups[P, G any](o Options[P]) *Groups[P, G] {
	return &Groups[P, G]{options: o, created: time.Now(), groups: map[groupKey]*group[P, G]{}}
}

// A groupKey is the hash of a machine and a subject.
type groupKey [sha256.Size]byte

type group[P, G any] struct {
	// Immutable.
	created time.Time
	writing chan struct{} // capacity 1: full while a visit is in WithSiblings

	written G // guarded by writing

	siblings map[string]*Sibling[P] // by ID
	token    string
	restored bool          // a process has returned its token from an earlier server
	shared   bool          // it has had several processes
	arrived  wake.Notifier // notified by each request
}

// A Sibling is a process of a group.
type Sibling[P any] struct {
	Process
	State P

	Aborted bool // the process did not await the response to its last request

	pending      int       // its requests in progress
	ended        time.Time // when the last one has ended
	served, left bool
}

// Silence returns for how long the process has had no request in progress.
func (s Sibling[P]) Silence() time.Duration {
	if s.pending > 0 {
		return 0
	}
	return time.Since(s.ended)
}

// A Visit is one request of a process. Its methods do not block, unless they have a context.
type Visit[P, G any] struct {
	isNew bool // the group did not contain the process
	all   *Groups[P, G]
	group *group[P, G]
	self  *Sibling[P]
}

// Enter adds a process to the group for a subject, such as an instance, and calls update with its state. The caller must call End.
func (gs *Groups[P, G]) Enter(p Process, subject string, update func(*P)) *Visit[P, G] {
	if p.ID != "" {
		if v := gs.enter(p, sha256.Sum256([]byte(p.machine+subject)), update); v != nil {
			return v
		}
	}
	return NewGroups[P, G](gs.options).enter(Process{}, groupKey{}, update)
}

// enter returns nil if there are too many processes.
func (gs *Groups[P, G]) enter(p Process, key groupKey, update func(*P)) *Visit[P, G] {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	gs.sweep()
	g := gs.groups[key]
	v := &Visit[P, G]{isNew: g == nil || g.siblings[p.ID] == nil, all: gs}
	if v.isNew && max(gs.processes, len(gs.groups)) >= processesMax {
		return nil
	}
	if g == nil {
		g = &group[P, G]{created: time.Now(), writing: make(chan struct{}, 1), siblings: map[string]*Sibling[P]{}}
		gs.groups[key] = g
	}
	if g.token == "" { // the cluster knows the group by its former token, so that must win over a new process's
		g.token, g.restored = cmp.Or(p.Token, p.OwnToken), p.Token != ""
	}
	if v.isNew {
		gs.processes++
		g.siblings[p.ID] = new(Sibling[P])
	}
	v.group, v.self = g, g.siblings[p.ID]
	v.self.Process = p
	v.self.pending++
	update(&v.self.State)
	g.arrived.Broadcast()
	return v
}

// sweep forgets silent processes, and then the empty groups that nothing writes for.
func (gs *Groups[P, G]) sweep() {
	if time.Since(gs.swept) < Memory {
		return
	}
	gs.swept = time.Now()
	maps.DeleteFunc(gs.groups, func(_ groupKey, g *group[P, G]) bool {
		gs.remove(g, func(s *Sibling[P]) bool { return s.Silence() > Memory })
		return len(g.siblings) == 0 && len(g.writing) == 0
	})
}

func (gs *Groups[P, G]) remove(g *group[P, G], matches func(*Sibling[P]) bool) {
	for id, s := range g.siblings {
		if matches(s) {
			s.left = true
			delete(g.siblings, id)
			gs.processes--
		}
	}
}

// End ends a request with its context and its error. A process is remembered only once a request has succeeded, so that a caller
// without permissions cannot fill the memory.
func (v *Visit[P, G]) End(ctx context.Context, err error) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	v.self.pending--
	v.self.ended, v.self.Aborted = time.Now(), ctx.Err() != nil
	v.self.served = v.self.served || err == nil
	if !v.self.served && v.self.pending == 0 {
		v.all.remove(v.group, func(s *Sibling[P]) bool { return s == v.self })
	}
}

// Update changes the state of the process.
func (v *Visit[P, G]) Update(update func(*P)) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	update(&v.self.State)
}

// Leave removes the process from its group. With Process.WithChildren, it also removes the children of the process.
func (v *Visit[P, G]) Leave() {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	v.all.remove(v.group, func(s *Sibling[P]) bool { return s == v.self || (v.self.WithChildren && s.Parent == v.self.ID) })
}

// Token returns the token of the group. A new process without siblings replaces it with its own. shared reports whether the process
// needs to know the token, because it has had siblings.
func (v *Visit[P, G]) Token(own string) (token string, shared bool) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	g := v.group
	isAlone := len(g.siblings) == 1 && !v.self.left
	if g.token == "" || (v.isNew && isAlone) {
		g.token, g.shared = own, false
	}
	g.shared = g.shared || !isAlone || v.self.Token != ""
	return g.token, g.shared
}

// Join lets a new process learn whether the known ones are its siblings or its predecessors. It waits until one of them has a request,
// and otherwise forgets them. At a server that has just started, it also waits for processes that are not known yet. Other new
// processes do not end that wait, because they lack the token too.
func (v *Visit[P, G]) Join(ctx context.Context) {
	if !v.isNew {
		return
	}
	began, deadline := time.Now(), v.all.created.Add(v.all.options.Return)
	v.all.mu.Lock()
	for _, s := range v.view().all() {
		if due := s.ended.Add(v.all.options.GapMax(s)); due.After(deadline) {
			deadline = due
		}
	}
	v.all.mu.Unlock()
	isActive := func(s Sibling[P]) bool { return s.pending > 0 || s.ended.After(began) }
	if !v.await(ctx, deadline, func(g *Group[P, G]) bool { return v.group.token != "" && slices.ContainsFunc(g.all(), isActive) }) {
		v.forget(func(Sibling[P]) bool { return true })
	}
}

// AwaitRestored waits for the other processes to return, if the server has lost an earlier group. The wait ends early if suffices,
// which may be nil, returns true for a live sibling.
func (v *Visit[P, G]) AwaitRestored(ctx context.Context, suffices func(Sibling[P]) bool) {
	v.await(ctx, v.group.created.Add(v.all.options.Return), func(g *Group[P, G]) bool {
		return !v.group.restored || (suffices != nil && slices.ContainsFunc(g.Live, suffices))
	})
}

// await returns true as soon as a condition holds, and false at a deadline or when ctx ends. It calls holds with the mutex held.
func (v *Visit[P, G]) await(ctx context.Context, deadline time.Time, holds func(*Group[P, G]) bool) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		v.all.mu.Lock()
		isDone, arrived := holds(v.view()), v.group.arrived.Next()
		v.all.mu.Unlock()
		if isDone {
			return true
		}
		select {
		case <-arrived:
		case <-ctx.Done():
			return false
		}
	}
}

// A Group is the other processes of a visit's group at one moment, in no particular order.
type Group[P, G any] struct {
	Live    []Sibling[P]
	Silent  []Sibling[P] // those that have exceeded Options.GapMax
	HasLeft bool         // the visiting process is no longer in the group; see Visit.Leave
	Written *G           // what the visits of the group remember of their writes

	visit *Visit[P, G]
}

// WithSiblings calls do while no other visit of the group is in this method. So a write that is based on the siblings cannot
// overtake a later one.
func (v *Visit[P, G]) WithSiblings(ctx context.Context, do func(*Group[P, G]) error) error {
	select {
	case v.group.writing <- struct{}{}:
		defer func() { <-v.group.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	v.all.mu.Lock()
	g := v.view()
	v.all.mu.Unlock()
	return do(g)
}

// Forget removes the silent processes for which gone returns true, and updates g.
func (g *Group[P, G]) Forget(gone func(Sibling[P]) bool) { *g = *g.visit.forget(gone) }

func (g *Group[P, G]) all() []Sibling[P] { return slices.Concat(g.Live, g.Silent) }

func (v *Visit[P, G]) forget(gone func(Sibling[P]) bool) *Group[P, G] {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	v.all.remove(v.group, func(s *Sibling[P]) bool { return s != v.self && !v.all.isAlive(*s) && gone(*s) })
	return v.view()
}

// view needs the mutex.
func (v *Visit[P, G]) view() *Group[P, G] {
	g := &Group[P, G]{HasLeft: v.self.left, Written: &v.group.written, visit: v}
	for _, s := range v.group.siblings {
		switch {
		case s == v.self:
		case v.all.isAlive(*s):
			g.Live = append(g.Live, *s)
		default:
			g.Silent = append(g.Silent, *s)
		}
	}
	return g
}

func (gs *Groups[P, G]) isAlive(s Sibling[P]) bool { return s.Silence() < gs.options.GapMax(s) }
