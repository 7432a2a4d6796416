package view

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/heartbeat"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// A probe asks the store for its revision. It is the client's heartbeat if the server offers that. Otherwise, and if the
// heartbeat is missed or declined, it is a linearizable read, which may reach another member and names the cause of a failure.

// overdueTime is the duration of a probe after which the views learn of an outage. Its read may time out much later.
const overdueTime = 7 * time.Second

// A check is the result of a probe for one watcher.
type check struct {
	began time.Time
	seen  int64                 // the revision of the copy before the probe
	store lineage.StoreRevision // its ID is zero if that is unknown or was not requested
	err   error                 // the watcher may not read its key
}

// probeLoop probes the store as often as the most demanding watcher or holding requires.
func (fd *feed) probeLoop() error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for n, last := 1, time.Now(); ; {
		interval := time.Hour
		for _, w := range fd.watchers() {
			interval = min(interval, w.options.ProbeInterval)
		}
		interval = max(interval, fd.store.Budget.Interval().Duration())
		var added <-chan struct{}
		if fd.stream.OffersHeartbeats() || fd.carries.Load() { // between two connections, the holdings keep their interval
			if !fd.carries.Swap(true) {
				defer fd.store.Holdings.Carry()()
			}
			var period time.Duration
			period, _, added = fd.store.Holdings.Shortest()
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
		if time.Since(last) > 2*interval {
			// An outage ends for all clients at once. If their heartbeats stayed in step, each round would overload the member.
			spread := min(interval, fd.store.Budget.Interval().Duration()) * 3 / 4
			last = time.Now().Add(rand.N(spread+1) - interval)
		}
		n++
	}
}

// probe passes the revision of the store to each watcher. The next probe follows after interval.
func (fd *feed) probe(interval time.Duration, periodic, withLineage bool) error {
	all := fd.watchers()
	if len(all) == 0 {
		return nil
	}
	seen := make([]int64, len(all))
	for i, w := range all {
		seen[i] = w.revision.Load()
	}
	overdue := time.AfterFunc(overdueTime, func() { fd.report(heartbeat.ErrUnconfirmed) })
	defer overdue.Stop()
	if !fd.carries.Load() { // only its timeout ends the probe
		overdue.Stop()
	}
	began, reader := time.Now(), mostPatient(all)
	at, confirmed, err := fd.ask(interval, periodic, func(ctx context.Context) (at lineage.StoreRevision, err error) {
		err = fd.repeat(ctx, func() (err error) {
			at, err = readRevision(ctx, fd.store, reader.options, withLineage)
			overdue.Stop()
			withLineage = true // the store may be replaced during an outage
			return err
		})
		return at, err
	})
	if kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		reader.post(check{err: err})
		return nil
	}
	if err != nil {
		return err
	}
	isBehind := false
	for i, w := range all {
		isBehind = isBehind || w.revision.Load() < at.Revision
		w.post(check{began: began, seen: seen[i], store: at})
	}
	if isBehind && !confirmed { // the response to a heartbeat comes with a notification
		fd.requestProgress()
	}
	return nil
}

// ask returns the revision in the response to a heartbeat, or else the result of read. A missed heartbeat may only be slow, so
// it continues beside the read, and the first result counts.
func (fd *feed) ask(
	interval time.Duration, periodic bool, read func(context.Context) (lineage.StoreRevision, error),
) (at lineage.StoreRevision, confirmed bool, err error) {
	if !fd.stream.OffersHeartbeats() {
		at, err = read(fd.ctx)
		return at, false, err
	}
	request, finish := fd.store.Holdings.Begin(interval)
	request.Periodic = periodic
	response := fd.stream.Heartbeat(request)

	ctx, cancel := context.WithCancel(fd.ctx)
	defer cancel()
	_, ttl, _ := fd.store.Holdings.Shortest()
	hasRead := make(chan struct{})
	fallBack := func() {
		defer close(hasRead)
		if err = ctx.Err(); err == nil {
			at, err = read(ctx)
		}
	}
	missed := time.AfterFunc(fd.store.Budget.Interval().Fallback(ttl), func() {
		pause.Yield()
		fallBack()
	})
	var r *heartbeatpb.Response
	select {
	case r = <-response:
	case <-hasRead:
	case <-ctx.Done():
	}
	isReading := !missed.Stop()

	if !r.Confirms() {
		if !isReading {
			fallBack()
		}
		<-hasRead
		return at, false, err
	}
	finish(r)
	if isReading {
		cancel()
		<-hasRead
	} else {
		fd.store.Budget.Refill()
	}
	at = lineage.StoreRevision{Cluster: r.Cluster, Revision: r.Revision}
	copy(at.ID[:], r.Lineage)
	return at, true, nil
}

// readRevision returns the revision of the store according to a linearizable read.
func readRevision(ctx context.Context, store kvstore.Store, o Options, withLineage bool) (lineage.StoreRevision, error) {
	header, err := currentHeader(ctx, store, o)
	var lineageID lineage.ID
	if err == nil && withLineage {
		lineageID, err = lineageOf(ctx, store, store.BackgroundTimeout(o.Timeout))
	}
	return lineage.StoreRevisionOf(header, lineageID), err
}

// mostPatient returns the watcher with the longest timeout. The feed's reads use that, and its key.
func mostPatient(all []*watcher) *watcher {
	return slices.MaxFunc(all, func(a, b *watcher) int { return cmp.Compare(a.options.Timeout, b.options.Timeout) })
}
