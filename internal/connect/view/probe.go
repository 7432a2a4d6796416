package view

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/format/heartbeatpb"
	"github.com/kvorum/kvorum/internal/rules/lineage"
)

// A probe asks the store for its position. It is the client's heartbeat if the server offers that. Otherwise, and if the
// heartbeat is late or declined, it is a linearizable read, which may reach another member and names the cause of a failure.

// heartbeatWait is how long a probe in a small fleet waits for the response to a heartbeat.
const heartbeatWait = time.Second

// overdueTime is the duration of a probe after which Options.Overdue is called in a large fleet.
const overdueTime = 7 * time.Second

var errOverdue = status.Errorf(codes.Unavailable, "no member has confirmed a request within %v", overdueTime)

// A check is the result of a probe for one follower.
type check struct {
	began time.Time
	seen  int64            // the revision of the copy before the probe
	store lineage.Position // its ID is zero if that is unknown or was not requested
	err   error            // the follower may not read its key
}

// probeLoop probes the store as often as the most demanding follower or holding requires.
func (fd *feed) probeLoop() error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	carries := false
	for n, last := 1, time.Now(); ; {
		interval := time.Hour
		for _, f := range fd.followers() {
			interval = min(interval, f.options.ProbeInterval)
		}
		interval = max(interval, fd.store.Budget.Clients().Heartbeat())
		var added <-chan struct{}
		if fd.stream.OffersHeartbeats() || carries { // between two connections, the holdings keep their interval
			if !carries {
				carries = true
				defer fd.store.Holdings.Carry()()
			}
			var period time.Duration
			period, added = fd.store.Holdings.Period()
			interval = min(interval, period)
		}

		timer.Reset(time.Until(last.Add(interval)))
		periodic := false
		select {
		case <-fd.ctx.Done():
			return nil
		case <-fd.joined:
			continue
		case <-added:
			continue
		case <-timer.C:
			periodic = interval >= time.Second // a short lease cannot afford the member's delay
		case <-fd.early:
		}
		last = time.Now()
		if err := fd.probe(interval, periodic, n%lineageProbes == 0); err != nil {
			return err
		}
		n++
	}
}

// probe passes the position of the store to each follower. The next probe follows after interval.
func (fd *feed) probe(interval time.Duration, periodic, withLineage bool) error {
	all := fd.followers()
	if len(all) == 0 {
		return nil
	}
	seen := make([]int64, len(all))
	for i, f := range all {
		seen[i] = f.revision.Load()
	}
	if fd.store.Budget.Clients().IsLarge() {
		defer time.AfterFunc(overdueTime, func() { reportOverdue(all) }).Stop()
	}
	began := time.Now()
	at, confirmed := fd.heartbeat(interval, periodic)
	sent := began
	if !confirmed {
		sent = time.Now()
		reader := mostPatient(all)
		var err error
		at, err = readPosition(fd.ctx, fd.store, reader.options, withLineage)
		if coord.Is(err, rpctypes.ErrPermissionDenied) {
			reader.post(check{err: err})
			return nil
		}
		if err != nil {
			return err
		}
	}
	fd.store.Budget.Responded(time.Since(sent))
	isBehind := false
	for i, f := range all {
		isBehind = isBehind || f.revision.Load() < at.Revision
		f.post(check{began: began, seen: seen[i], store: at})
	}
	if isBehind && !confirmed { // the response to a heartbeat comes with a notification
		fd.requestProgress()
	}
	return nil
}

func reportOverdue(all []*follower) {
	for _, f := range all {
		if f.options.Overdue == nil {
			continue
		}
		f.step(func() error {
			if err := f.options.Overdue(errOverdue); err != nil {
				return stop{err}
			}
			return nil
		})
	}
}

// heartbeat sends a heartbeat, and returns the position in its response.
func (fd *feed) heartbeat(interval time.Duration, periodic bool) (at lineage.Position, confirmed bool) {
	if !fd.stream.OffersHeartbeats() {
		return at, false
	}
	request, finish := fd.store.Holdings.Begin(interval)
	request.Periodic = periodic
	r := fd.awaitHeartbeat(fd.stream.Heartbeat(request))
	if !r.Confirms() {
		return at, false
	}
	finish(r)
	at.Cluster, at.Revision = r.Cluster, r.Revision
	copy(at.ID[:], r.Lineage)
	return at, true
}

// awaitHeartbeat returns the response to a heartbeat, or nil once a read is worth trying instead.
func (fd *feed) awaitHeartbeat(response <-chan *heartbeatpb.Response) *heartbeatpb.Response {
	budget := fd.store.Budget
	allowance := budget.Allowance()
	select {
	case r := <-response:
		return r
	case <-time.After(heartbeatWait + budget.Clients().Slack() + allowance):
	case <-fd.ctx.Done():
	}
	if resumed := budget.Suspension(); resumed != nil {
		select {
		case r := <-response:
			return r
		case <-resumed:
		case <-time.After(heartbeat.DelayMax - allowance): // the failure of that read reports the outage (V2)
		case <-fd.ctx.Done():
		}
	}
	return nil
}

// readPosition returns the position of the store according to a linearizable read. After an error, all views reload.
func readPosition(ctx context.Context, store coord.Store, o Options, withLineage bool) (at lineage.Position, err error) {
	limited, cancel := context.WithTimeout(ctx, o.timeoutAt(store))
	defer cancel()
	err = failover.Persist(limited, store.Budget, func() error {
		header, err := currentHeader(limited, store, o)
		var lineageID lineage.ID
		if err == nil && withLineage {
			lineageID, err = lineageOf(ctx, store, o.timeoutAt(store))
		}
		at = lineage.PositionOf(header, lineageID)
		return err
	})
	return at, err
}

// mostPatient returns the follower with the longest timeout. The feed's reads use that, and its key.
func mostPatient(all []*follower) *follower {
	return slices.MaxFunc(all, func(a, b *follower) int { return cmp.Compare(a.options.Timeout, b.options.Timeout) })
}
