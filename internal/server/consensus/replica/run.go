package replica

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Run runs the member until ctx ends, and returns nil then, or until the log or the
// state machine fails. When it returns, all calls have ended and the log is closed.
func (r *Replica[R]) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	// When raftLoop ends, it closes the queues of the other two, which end after what is in them.
	g.Go(func() error { r.raftLoop(ctx); return nil })
	g.Go(func() error { return r.appendLoop(ctx) })
	g.Go(func() error { return r.applyLoop(simhook.DelayOf(ctx)) })
	err := g.Wait()
	r.stop()
	return cmp.Or(err, r.log.Close()) // after a failure, Close returns the same
}

// stop fails all calls.
func (r *Replica[R]) stop() {
	r.mu.Lock()
	r.mu.closed = true
	in := r.mu.in
	r.mu.in = inbox[R]{}
	r.mu.Unlock()

	// A server whose data directory is lost outlives its replica, and must not report a leader.
	last := *r.status.Load()
	last.Role, last.Leader, last.LeaderActive, last.Progress = Follower, 0, false, nil
	r.status.Store(&last)

	l := &r.loop
	end := func(requests []*request[R], commands bool) {
		if commands {
			r.pending.release(requests...)
		}
		for _, q := range requests {
			q.finish(nil, fault.Stopped)
		}
	}
	end(in.proposals, true)
	end(l.backlog, true)
	end(in.confChanges, true)
	end(l.confChanges, true)
	end(in.barriers, false)
	end(in.transfers, false)
	end(l.transfers, false)
	for _, reads := range [][]readRound[R]{l.openReads, l.confirmedReads} {
		for _, read := range reads {
			end(read.requests, false)
		}
	}
	r.pending.failAll(fault.Stopped)
	r.commits.close()
}
