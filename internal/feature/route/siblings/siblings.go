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
	"context"
	"crypto/sha256"
	"maps"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/wake"
)

const (
	// Memory is how long a process is remembered after its last request, at least.
	Memory = time.Minute

	// processesMax limits the processes of one Groups. Further ones are served as if they had no siblings.
	processesMax = 100_000
)

// Groups holds the groups of one kind. Each process has a state of type P, and each group one of type G. The zero value is ready to use.
type Groups[P, G any] struct {
	mu        sync.Mutex // also guards all groups and their siblings
	groups    map[groupKey]*group[P, G]
	processes int
	swept     time.Time
}

// A groupKey is the hash of a machine and a subject.
type groupKey [sha256.Size]byte

type group[P, G any] struct {
	// Immutable.
	created  time.Time
	restored bool          // its first request had a token
	writing  chan struct{} // capacity 1: full while a visit writes for the group

	written G // guarded by writing

	siblings map[string]*Sibling[P] // by ID
	token    string
	shared   bool          // it has had several processes
	arrived  wake.Notifier // notified by each request
}

// A Sibling is a process of a group.
type Sibling[P any] struct {
	Process
	State P

	Pending int       // its requests in progress
	Ended   time.Time // when the last one has ended
	Aborted bool      // the process did not await the response to that one

	served, left bool
}

// Silence returns for how long the process has had no request in progress.
func (s Sibling[P]) Silence() time.Duration {
	if s.Pending > 0 {
		return 0
	}
	return time.Since(s.Ended)
}

// A Visit is one request of a process. Its methods do not block, unless they have a context.
type Visit[P, G any] struct {
	IsNew bool // the group did not contain the process; immutable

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
	return new(Groups[P, G]).enter(Process{}, groupKey{}, update)
}

// enter returns nil if there are too many processes.
func (gs *Groups[P, G]) enter(p Process, key groupKey, update func(*P)) *Visit[P, G] {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	gs.sweep()
	g := gs.groups[key]
	v := &Visit[P, G]{IsNew: g == nil || g.siblings[p.ID] == nil, all: gs}
	if v.IsNew && max(gs.processes, len(gs.groups)) >= processesMax {
		return nil
	}
	if g == nil {
		g = &group[P, G]{created: time.Now(), restored: p.Token != "", writing: make(chan struct{}, 1), siblings: map[string]*Sibling[P]{}}
		gs.groups[key] = g
	}
	if v.IsNew {
		gs.processes++
		g.siblings[p.ID] = new(Sibling[P])
	}
	v.group, v.self = g, g.siblings[p.ID]
	v.self.Process = p
	v.self.Pending++
	update(&v.self.State)
	g.arrived.Broadcast()
	return v
}

// sweep forgets silent processes, and then the empty groups that nothing writes for.
func (gs *Groups[P, G]) sweep() {
	if gs.groups == nil {
		gs.groups = map[groupKey]*group[P, G]{}
	}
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
	v.self.Pending--
	v.self.Ended, v.self.Aborted = time.Now(), ctx.Err() != nil
	v.self.served = v.self.served || err == nil
	if !v.self.served && v.self.Pending == 0 {
		v.all.remove(v.group, func(s *Sibling[P]) bool { return s == v.self })
	}
}

// Update changes the state of the process.
func (v *Visit[P, G]) Update(update func(*P)) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	update(&v.self.State)
}

// Leave removes the process from its group.
func (v *Visit[P, G]) Leave() {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	v.all.remove(v.group, func(s *Sibling[P]) bool { return s == v.self })
}

// HasLeft reports whether this or another request of the process has called Leave.
func (v *Visit[P, G]) HasLeft() bool {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	return v.self.left
}

// Others returns the other processes of the group, in no particular order.
func (v *Visit[P, G]) Others() (others []Sibling[P]) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	for _, s := range v.group.siblings {
		if s != v.self {
			others = append(others, *s)
		}
	}
	return others
}

// Forget removes the other processes for which gone returns true.
func (v *Visit[P, G]) Forget(gone func(Sibling[P]) bool) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	v.all.remove(v.group, func(s *Sibling[P]) bool { return s != v.self && gone(*s) })
}

// Token returns the token of the group. A new process without siblings replaces it with its own. shared reports whether the process
// needs to know the token, because it has had siblings.
func (v *Visit[P, G]) Token(own string) (token string, shared bool) {
	v.all.mu.Lock()
	defer v.all.mu.Unlock()
	g := v.group
	isAlone := len(g.siblings) == 1 && !v.self.left
	if g.token == "" || (v.IsNew && isAlone) {
		g.token, g.shared = own, false
	}
	g.shared = g.shared || !isAlone || v.self.Token != ""
	return g.token, g.shared
}

// AwaitOther returns true as soon as another process has a request, and false at a deadline or when ctx ends.
func (v *Visit[P, G]) AwaitOther(ctx context.Context, deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for began := time.Now(); ; {
		v.all.mu.Lock()
		arrived := v.group.arrived.Next()
		v.all.mu.Unlock()
		for _, s := range v.Others() {
			if s.Pending > 0 || s.Ended.After(began) {
				return true
			}
		}
		select {
		case <-arrived:
		case <-ctx.Done():
			return false
		}
	}
}

// AwaitRestored waits until the group has existed for some time, if the server has lost an earlier one.
func (v *Visit[P, G]) AwaitRestored(ctx context.Context, age time.Duration) {
	if left := age - time.Since(v.group.created); v.group.restored && left > 0 {
		pause.For(ctx, left)
	}
}

// Write calls write with the state of the group, while no other visit of the group does. So a write that is based on the result of
// Others cannot overtake a later one.
func (v *Visit[P, G]) Write(ctx context.Context, write func(*G) error) error {
	select {
	case v.group.writing <- struct{}{}:
		defer func() { <-v.group.writing }()
		return write(&v.group.written)
	case <-ctx.Done():
		return ctx.Err()
	}
}
