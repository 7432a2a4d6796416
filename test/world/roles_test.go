//go:build process

package world

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// The roles that the last word of a target may name. They are resolved when the step begins.
const (
	leaderRole   = "leader"
	followerRole = "follower" // a member without a fault that does not lead
	holderRole   = "holder"   // of the lock
	workerRole   = "worker"   // a program that has a job
	canaryRole   = "canary"   // the first machine that has a candidate
	previousRole = "previous" // the machine that a step has named last
)

// roleWait is how long a step waits for a machine to have its role.
const roleWait = 20 * time.Second

func lastWord(target string) string { return target[strings.LastIndex(target, " ")+1:] }

func namesMember(target string) bool {
	name := lastWord(target)
	return name == leaderRole || name == followerRole || slices.Contains(memberNames, name)
}

// resolve replaces the role in a target with the name of a machine.
func (w *world) resolve(target string) (string, error) {
	name := lastWord(target)
	find, isRole := map[string]func() *machine{
		leaderRole:   func() *machine { return w.findMember(true) },
		followerRole: func() *machine { return w.findMember(false) },
		holderRole:   func() *machine { return w.findProgram(holderRole) },
		workerRole:   func() *machine { return w.findProgram(workerRole) },
		canaryRole:   w.findCanary,
		previousRole: func() *machine { return cmp.Or(w.previous.Load(), w.machines[programNames[0]]) },
	}[name]
	m := w.machines[name]
	if isRole {
		if m = w.awaitRole(w.ctx, find); m == nil {
			return "", fmt.Errorf("there is no %s", name)
		}
		target = strings.TrimSuffix(target, name) + m.name
	}
	if m != nil {
		w.previous.Store(m)
	}
	return target, nil
}

// awaitRole returns nil if find has not succeeded within roleWait, or before ctx has ended.
func (w *world) awaitRole(ctx context.Context, find func() *machine) *machine {
	ctx, cancel := context.WithTimeout(ctx, roleWait)
	defer cancel()
	for {
		w.beBusy()
		if m := find(); m != nil || !pause.For(ctx, 150*time.Millisecond) {
			return m
		}
	}
}

// findMember asks the members that have no fault, in random order.
func (w *world) findMember(leads bool) *machine {
	for _, i := range w.newRandom().Perm(len(memberNames)) {
		m := w.machines[memberNames[i]]
		if m.isExcused() {
			continue
		}
		if metrics, err := m.metrics(time.Second); err == nil && (metrics[isLeader] == 1) == leads {
			return m
		}
	}
	return nil
}

// duties is the work that the programs of a machine do under a TTL.
type duties struct {
	locks, jobs atomic.Int64 // in progress
	until       atomic.Int64 // the time.Duration before which none of them ends
}

func (d *duties) of(role string) *atomic.Int64 {
	if role == holderRole {
		return &d.locks
	}
	return &d.jobs
}

// findProgram returns a holder or a worker, and prolongs its work, so that the fault meets it on either side of the TTL.
func (w *world) findProgram(role string) *machine {
	for _, name := range w.programNames() {
		if m := w.machines[name]; m.duties.of(role).Load() > 0 && !m.lost.Load() {
			m.duties.until.Store(int64(w.now() + between(w.newRandom(), 0, 3*ttl)))
			return m
		}
	}
	return nil
}

// act works as a holder or a worker. During a burst, some work outlasts the TTL. It returns false if ctx ends.
func (m *machine) act(ctx context.Context, role string, usual time.Duration) bool {
	defer raise(m.duties.of(role))()
	w, length := m.w, usual
	if random := w.newRandom(); w.striking.Load() && random.IntN(20) == 0 {
		length = between(random, ttl/2, 3*ttl/2)
	}
	for role == workerRole && w.jobs.blocked.Load() && pause.For(ctx, 250*time.Millisecond) {
	}
	return pause.For(ctx, length) && pause.For(ctx, time.Duration(m.duties.until.Load())-w.now()) && m.awaitStall(ctx)
}

func (w *world) findCanary() (canary *machine) {
	for name, p := range w.services() {
		if p == nil || p.service.loaded.Load() == nil || p.lost.Load() {
			continue
		}
		_, isCandidate := w.releases.candidates.Load(p.service.loaded.Load().version())
		if isCandidate && (canary == nil || w.reportName(name) < w.reportName(canary.name)) {
			canary = p.machine
		}
	}
	return canary
}

// joinRollout waits until a rollout has reached a machine, and then for up to two stages. It starts a good release if
// necessary, and returns false if that gets nowhere.
func (w *world) joinRollout() bool {
	if w.findCanary() == nil {
		w.burst.Go(func() { _ = w.rollOut(w.newPipeline(goodRelease), 0, false) }) // it fails if another step has been faster
	}
	if w.awaitRole(w.ctx, w.findCanary) == nil {
		return false
	}
	time.Sleep(between(w.newRandom(), 0, pick(w.newRandom(), []time.Duration{time.Second, 2 * observeMin})))
	return true
}
