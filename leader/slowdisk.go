package leader

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/rules/health"
	"github.com/kvorum/kvorum/internal/rules/successor"
	"github.com/kvorum/kvorum/state"
)

// SlowDisk moves leadership away from this member when its disk has become slow and that of another
// voter is much faster. Each write waits for the leader's disk, but only for the fastest majority of
// the others. A disk that hangs is noticed by package replica.
type SlowDisk struct {
	*Autopilot
	Self state.MemberID

	// Syncs returns how often a member has synced its log, and how long that took.
	Syncs func(ctx context.Context, id state.MemberID) (Syncs, error)

	// Transfer transfers leadership to a voter.
	Transfer func(ctx context.Context, to state.MemberID) error

	// Candidate returns what else is known of a voter. Default: nothing.
	Candidate func(id state.MemberID) successor.Candidate
}

// Syncs are totals since a member has started.
type Syncs = health.Syncs

const (
	diskInterval    = 10 * time.Second
	slowIntervals   = 6         // successive ones, before leadership is moved
	moveLeaderPause = time.Hour // between two moves, by any leader
)

// Run is the task that looks at the disks.
func (d SlowDisk) Run(ctx context.Context, term state.Term) error {
	var before map[state.MemberID]Syncs
	slow := 0
	return d.every(ctx, diskInterval, func() {
		now := d.read(ctx)
		means := map[state.MemberID]time.Duration{}
		var all []successor.Candidate
		for id, s := range now {
			if last, known := before[id]; known {
				var c successor.Candidate
				if d.Candidate != nil {
					c = d.Candidate(id)
				}
				c.ID, c.Disk = uint64(id), diskBetween(last, s)
				all, means[id] = append(all, c), c.Disk.Mean
			}
		}
		before = now
		to := fasterMember(all, d.Self)
		if to == 0 || d.movedRecently() {
			slow = 0
			d.plan(MoveLeader, 0, "")
			return
		}
		own, other := nameOf(d.View(), d.Self), nameOf(d.View(), to)
		reason := fmt.Sprintf("The disk of %s takes %v for a write, that of %s %v.", own, means[d.Self].Round(time.Millisecond), other, means[to].Round(time.Millisecond))
		if slow++; slow < slowIntervals {
			d.plan(MoveLeader, d.Self, fmt.Sprintf("%s is going to lead in %v. %s", other, time.Duration(slowIntervals-slow)*diskInterval, reason))
			return
		}
		slow = 0
		d.move(ctx, term, to, other+" takes over leadership", reason)
	}, MoveLeader)
}

// read returns the syncs of the voters that answer.
func (d SlowDisk) read(ctx context.Context) map[state.MemberID]Syncs {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	view, all := d.View(), map[state.MemberID]Syncs{}
	var calls sync.WaitGroup
	var mu sync.Mutex // protects all
	for _, m := range view.Members() {
		if m.Learner || m.Witness || view.Corrupt(m.ID) {
			continue
		}
		calls.Go(func() {
			s, err := d.Syncs(ctx, m.ID)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				all[m.ID] = s
			}
		})
	}
	calls.Wait()
	return all
}

// diskBetween describes the syncs between two readings.
func diskBetween(before, now Syncs) successor.Disk {
	if now.Count <= before.Count { // or the member has restarted
		return successor.Disk{}
	}
	return successor.Disk{Syncs: now.Count - before.Count, Mean: before.Until(now)}
}

// fasterMember returns the best successor among the members whose disks are much faster than the
// leader's, if that one is slow. Otherwise it returns 0.
func fasterMember(all []successor.Candidate, leader state.MemberID) state.MemberID {
	i := slices.IndexFunc(all, func(c successor.Candidate) bool { return c.ID == uint64(leader) })
	if i < 0 || !successor.Slow(all[i], all) {
		return 0
	}
	best, _ := successor.Best(slices.DeleteFunc(slices.Clone(all), func(c successor.Candidate) bool { return !c.Disk.MuchFaster(all[i].Disk) }))
	return state.MemberID(best.ID)
}

// move records the move first: the next leader has to know of it, and makes no other one for a while.
func (d SlowDisk) move(ctx context.Context, term state.Term, to state.MemberID, title, reason string) {
	err := d.record(ctx, term, MoveLeader, title, reason)
	if err == nil {
		if err = d.Transfer(ctx, to); err == nil || ctx.Err() != nil { // the term is over
			d.count(MoveLeader, title, reason)
			return
		}
	}
	if ctx.Err() == nil {
		d.Log.Warn("autopilot: could not move leadership away from a slow disk", "error", err)
	}
}
