package queue

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/system/wake"
)

// A waitingRoom holds the workers of a host until jobs are free for them.
//
// If each idle worker watched the queue, one job would wake thousands of them, and each would send a command. So the workers of a host
// share one watch and one count, and the room grants one reservation for each free job. A reservation exists only in this host's
// memory, and names no particular job. The worker then claims a job itself, so that a slow one delays no other.
type waitingRoom struct {
	line     line[waiter, bool]
	reader   atomic.Pointer[string] // the last caller whose permission was checked
	reserved atomic.Int64           // the number of reservations that have not ended
	missed   atomic.Bool            // a worker with a reservation has found no job, so the counts may be wrong
	isShort  atomic.Bool            // the last round has left workers without a reservation

	changes *changes // nil unless workers have waited; owned by the goroutine of the line
}

// errSuperseded is the error of any write at a cluster that a standby has replaced.
var errSuperseded = withCode(fault.Corrupt)

type waiter struct{ arrived, deadline time.Time }

// The result of a waitCall is whether the worker has a reservation.
type waitCall = call[waiter, bool]

// awaitReservation waits until a job is probably free for a worker, at most until its deadline. The reservation ends with ctx.
func (q *queue) awaitReservation(ctx context.Context, c Caller, w waiter) (isReserved bool, _ error) {
	// A round reads the queue with the credentials of its first worker, so the others could otherwise learn that it is empty.
	if checked := q.waiting.reader.Load(); checked == nil || *checked != c.Key {
		if err := q.checkReader(ctx, c.Store); err != nil {
			return false, err
		}
		q.waiting.reader.Store(&c.Key)
	}
	return q.waiting.line.do(ctx, c, w)
}

// checkReader returns an error unless a caller may read the queue.
func (q *queue) checkReader(ctx context.Context, s kvstore.Store) error {
	_, err := s.KV.Range(ctx, &pb.RangeRequest{Key: []byte(q.Last()), Serializable: q.module.member != nil})
	return err
}

// reserveRound grants as many reservations as jobs are free, and then waits for a change.
func (q *queue) reserveRound(untilWoken context.Context, workers []*waitCall) []*waitCall {
	room := &q.waiting
	room.changes.forget()
	began, reserved := time.Now(), room.reserved.Load()
	free, revision, err := q.countFree(workers[0].Store)
	switch {
	case q.module.life.Context().Err() != nil:
		return failAll(workers, route.ErrStopping)
	case err != nil:
		return failCaller(workers, err)
	}

	// A worker whose reservation has found no job keeps its place.
	slices.SortStableFunc(workers, func(a, b *waitCall) int { return a.request.arrived.Compare(b.request.arrived) })
	var rest []*waitCall
	for i, r := range workers {
		isLate := !began.Before(r.request.deadline)
		// A reserved job may already be claimed, and so be missing twice. That must not end a take.
		switch {
		case int64(i) < free-reserved, isLate && free > 0:
			room.reserved.Add(1)
			context.AfterFunc(r.ctx, room.endReservation)
			r.finish(true)
		case isLate:
			r.finish(false)
		default:
			rest = append(rest, r)
		}
	}
	if q.module.isSuperseded() { // new jobs arrive at another cluster
		rest = failAll(rest, errSuperseded)
	}
	room.isShort.Store(len(rest) > 0)
	if len(rest) > 0 {
		next := slices.MinFunc(rest, func(a, b *waitCall) int { return a.request.deadline.Compare(b.request.deadline) })
		waiting, cancel := context.WithDeadline(untilWoken, next.request.deadline)
		defer cancel()
		q.awaitChange(waiting, rest[0].Store, revision)
	}
	return rest
}

func (m *Module) isSuperseded() bool { return m.member != nil && m.member.IsSuperseded() }

// WakeWorkers starts a round in each waiting room. At a superseded cluster, that round ends the waiting takes.
func (m *Module) WakeWorkers() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, q := range m.mu.queues {
		q.waiting.line.wake()
	}
}

func (room *waitingRoom) endReservation() {
	room.reserved.Add(-1)
	room.line.wake()
}

// countFree returns the number of free jobs (Q1). It is only a hint, unless it is 0.
func (q *queue) countFree(s kvstore.Store) (free, revision int64, err error) {
	ctx, cancel := context.WithTimeout(q.module.life.Context(), callTimeout)
	defer cancel()
	count := func(local bool) {
		ops := []txn.Op{opOf(q.Count(queueplan.Jobs)), opOf(q.Count(queueplan.Claims)), opOf(q.Count(queueplan.Delays))}
		for _, op := range ops {
			op.GetRequestRange().Serializable = local
		}
		var r []*pb.RangeResponse
		if r, revision, err = txn.Read(ctx, s, ops...); err == nil {
			free = queueplan.Reading{{Count: r[0].Count}, {Count: r[1].Count}, {Count: r[2].Count}}.Free()
		}
	}
	if q.module.member != nil {
		count(true)
	}
	if free == 0 {
		count(false)
	}
	if !q.waiting.missed.Swap(false) || free == 0 {
		return free, revision, err
	}

	// Keys that were written by hand count as jobs too, and would cause reservations forever.
	found, err := newFinder(ctx, s, q.Keys).Find(1)
	if len(found) == 0 {
		q.waiting.missed.Store(true)
		free = 0
	}
	return free, revision, err
}

// changes is a watch for events that may free a job. It outlasts a round, since opening it costs more than a take.
type changes struct {
	seen chan struct{} // capacity 1
	ctx  context.Context
	stop context.CancelFunc
}

// forget discards the events so far, which the next read includes. c may be nil.
func (c *changes) forget() {
	if c == nil {
		return
	}
	select {
	case <-c.seen:
	default:
	}
}

// awaitChange returns when a job may have become free after a revision, or when ctx ends.
func (q *queue) awaitChange(ctx context.Context, s kvstore.Store, revision int64) {
	c := q.waiting.changes
	if c == nil || c.ctx.Err() != nil {
		c = &changes{seen: make(chan struct{}, 1)}
		c.ctx, c.stop = context.WithCancel(q.module.life.Context())
		notify := func(*pb.WatchResponse) bool { wake.Up(c.seen); return false }
		q.module.life.Go(func() {
			defer c.stop()
			txn.AwaitResponse(c.ctx, s, revision, notify,
				txn.Changes(q.Folder(queueplan.Jobs), pb.WatchCreateRequest_NODELETE),
				txn.Changes(q.Folder(queueplan.Claims), pb.WatchCreateRequest_NOPUT),
				txn.Changes(q.Folder(queueplan.Delays), pb.WatchCreateRequest_NOPUT))
		})
		q.waiting.changes = c
	}
	select {
	case <-c.seen:
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
}

func (room *waitingRoom) stopWatching() {
	room.isShort.Store(false)
	if room.changes != nil {
		room.changes.stop()
	}
}
