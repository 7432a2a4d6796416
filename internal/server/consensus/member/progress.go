package member

import (
	"context"
	"fmt"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/health"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
)

// progress knows whether the work of this member advances.
type progress struct {
	*node
	completed *atomic.Uint64 // applied entries that a caller on this member was waiting for
	stalled   atomic.Bool    // result of the last sample, which requests read without locking mu
	watchdog  watchdog

	mu struct {
		sync.Mutex
		tracker   health.Tracker
		unreached map[uint64]time.Duration // replaced by each sample
	}
}

func newProgress(n *node, completed *atomic.Uint64, r *metric.Registry) *progress {
	p := &progress{node: n, completed: completed}
	r.GaugeFunc("kvorum_server_stalled",
		"1 if writes or committed entries have made no progress on this member for five seconds.",
		func() float64 { return metric.OneIf(p.stall() != "") })
	return p
}

// Run samples the progress of this member until ctx ends.
func (p *progress) Run(ctx context.Context) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { p.watchdog.run(ctx, max(health.SampleInterval, p.tick), p.replica.Ticks) })

	tick := time.NewTicker(health.SampleInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s := p.sample()
		unreached := p.countUnreached(s.Leader != 0)
		p.mu.Lock()
		p.mu.unreached = unreached
		p.mu.tracker.Observe(s)
		stall := p.mu.tracker.Progress(s).Stall
		p.mu.Unlock()
		p.stalled.Store(stall != "")
	}
}

// unreached returns how long this member has had no connection to others. The caller must not change the map.
func (p *progress) unreached() map[uint64]time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.unreached
}

// countUnreached returns unreached with one more sample. Time without a leader does not count, because this member
// may be the one that is cut off.
func (p *progress) countUnreached(hasLeader bool) map[uint64]time.Duration {
	before, next := p.unreached(), map[uint64]time.Duration{}
	for _, one := range p.view().Members() {
		if id := uint64(one.ID); id != p.id && !p.connected(id) {
			next[id] = before[id]
			if hasLeader {
				next[id] += health.SampleInterval
			}
		}
	}
	return next
}

func (p *progress) sample() health.Sample {
	status := p.replica.Status()
	s := health.Sample{
		Leader: status.Leader, Leads: status.Role == replica.Leader,
		Waiting: p.replica.Pending() > 0, Failed: p.replica.Failed(), Completed: p.completed.Load(),
		Last: p.replica.LastIndex(), Committed: status.Commit, Applied: status.Applied, Appending: status.Appending,
	}
	digest := fnv.New64a()
	for _, one := range p.view().Members() {
		fmt.Fprintln(digest, uint64(one.ID), one.Learner)
	}
	s.Members = fmt.Sprintf("%x", digest.Sum64())
	for _, one := range status.Progress {
		f := health.Follower{ID: one.ID, Match: one.Match, Snapshot: one.State == "StateSnapshot"}
		s.Followers = append(s.Followers, f)
	}
	return s
}

func (p *progress) current() *health.Progress {
	s := p.sample()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.tracker.Progress(s)
}

// stall returns the work that makes no progress on this member, if any. Every request calls it.
func (p *progress) stall() health.Stall {
	if !p.stalled.Load() {
		return ""
	}
	return p.current().Stall
}

// confirm is the Barrier of a health probe: a quorum confirms the commit index, but a long apply is not awaited. A
// member that has not applied what was committed several seconds ago, or that has just started, waits for its apply
// loop. So a hung or lagging member still fails the probe.
func (p *progress) confirm(ctx context.Context) error {
	if now := p.current(); now.Settled == 0 || now.Applied < now.Settled {
		return p.replica.Barrier(ctx)
	}
	_, err := p.replica.Lookahead(ctx)
	return err
}

// justResumed reports whether the member was frozen within health.SettleTime. Its view of the cluster is then stale,
// although its connections may still be open. A Raft loop that hangs is a fault of its own.
func (p *progress) justResumed() bool {
	return p.replica.Status().FrozenSince(time.Now().Add(-health.SettleTime)) && !p.watchdog.stuck.Load()
}
