package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/base/wake"
	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// Take asks for a job. The zero value is valid.
type Take struct {
	TTL    time.Duration // TTL of the claim; default TTLDefault
	Wait   time.Duration // how long to wait for a job; default: do not wait
	Worker string        // describes the worker to operators
}

// Claim is a job that a worker has taken.
type Claim struct {
	Job
	Body    []byte
	Receipt Receipt
	Began   time.Time // the claim lasts for its TTL from this time, at least
}

type takeCall struct {
	call
	Take
	deadline time.Time
	claim    *Claim
}

// Take claims the oldest free job. It returns nil if there is none within the time to wait. The waiting workers of a host
// are served in the order of their arrival.
func (m *Module) Take(ctx context.Context, c Caller, name string, t Take) (*Claim, error) {
	q := m.queue(name)
	if checked := q.reader.Load(); checked == nil || *checked != c.Key {
		if err := q.checkReader(ctx, c.Store); err != nil {
			return nil, err
		}
		q.reader.Store(&c.Key)
	}
	t.TTL = cmp.Or(t.TTL, TTLDefault)
	r := &takeCall{call: newCall(ctx, c), Take: t, deadline: time.Now().Add(t.Wait)}
	if err := q.takes.do(m, r); err != nil {
		return nil, err
	}
	return r.claim, nil
}

// checkReader returns an error unless a caller may read the queue. A round reads it with the credentials of its first worker, so
// the others could otherwise learn that it is empty.
func (q *queue) checkReader(ctx context.Context, s coord.Store) error {
	_, err := s.KV.Range(ctx, &pb.RangeRequest{Key: []byte(q.last()), Serializable: q.module.member != nil})
	return err
}

// takeRound requests claims for as many workers as jobs are free, or waits for a change if none is.
func (q *queue) takeRound(untilArrival context.Context, workers []*takeCall) []*takeCall {
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	q.changes.forget()
	began := time.Now()
	free, revision, err := q.countFree(ctx, workers[0].Store)
	if err != nil {
		return finishCaller(workers, err)
	}
	if n := min(int(free), len(workers), batchOpsMax); n > 0 {
		byCaller(workers[:n], func(_ coord.Store, group []*takeCall) {
			var calls sync.WaitGroup
			for some := range slices.Chunk(group, claimsMax) {
				calls.Go(func() { q.serveWorkers(ctx, some) })
			}
			calls.Wait()
		})
		others := len(workers) - n
		if workers = unfinished(workers); len(workers) == others {
			return workers // more jobs may be free
		}
	}

	expired, workers := split(workers, func(r *takeCall) bool { return !began.Before(r.deadline) })
	finishAll(expired, nil)
	if len(workers) > 0 {
		next := slices.MinFunc(workers, func(a, b *takeCall) int { return a.deadline.Compare(b.deadline) })
		waiting, cancel := context.WithDeadline(untilArrival, next.deadline)
		defer cancel()
		q.awaitChange(waiting, workers[0].Store, revision)
	}
	return workers
}

// countFree returns the number of free jobs (Q1). It is only a hint, unless it is 0.
func (q *queue) countFree(ctx context.Context, s coord.Store) (free, revision int64, err error) {
	count := func(local bool) {
		var r reading
		if r, revision, err = read(ctx, s, local, q.count(jobs), q.count(claims), q.count(delays)); err == nil {
			free = r.free()
		}
	}
	if q.module.member != nil {
		count(true)
	}
	if free == 0 {
		count(false)
	}
	return free, revision, err
}

// serveWorkers finishes workers with the same credentials, except those for which no job is free.
func (q *queue) serveWorkers(ctx context.Context, workers []*takeCall) {
	request := &queuepb.ClaimRequest{Queue: q.name}
	for _, r := range workers {
		request.Workers = append(request.Workers, &queuepb.Worker{Ttl: int64(r.TTL), Name: r.Worker})
	}
	began, caller := time.Now(), workers[0].Caller
	response, err := queuepb.NewQueuesClient(caller.Store.Conn).Claim(ctx, request)
	claimed := response.GetClaims()
	if lacksService(err) {
		claimed, err = q.assign(ctx, caller, request.Workers)
	}
	if err != nil {
		finishAll(workers, err) // claims that were written nevertheless will expire
		return
	}
	for i, claim := range claimed[:min(len(claimed), len(workers))] {
		r := workers[i]
		switch receipt, err := ParseReceipt(claim.Receipt); {
		case err != nil: // no job is free
		case r.ctx.Err() != nil:
			q.undo(r.Store, claim)
			r.finish(r.ctx.Err())
		default:
			r.claim = &Claim{Job: Job{ID: receipt.id}, Body: claim.Body, Receipt: receipt, Began: began}
			r.finish(json.Unmarshal(claim.Job, &r.claim.Job))
		}
	}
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
func (q *queue) awaitChange(ctx context.Context, s coord.Store, revision int64) {
	if q.changes == nil || q.changes.ctx.Err() != nil {
		c := &changes{seen: make(chan struct{}, 1)}
		c.ctx, c.stop = context.WithCancel(q.module.ctx)
		notify := func(*pb.WatchResponse) bool { wake.Up(c.seen); return false }
		q.module.start(func() {
			defer c.stop()
			kv.AwaitResponse(c.ctx, s, revision, notify, kv.Changes(q.folder(jobs), pb.WatchCreateRequest_NODELETE),
				kv.Changes(q.folder(claims), pb.WatchCreateRequest_NOPUT), kv.Changes(q.folder(delays), pb.WatchCreateRequest_NOPUT))
		})
		q.changes = c
	}
	select {
	case <-q.changes.seen:
	case <-q.changes.ctx.Done():
	case <-ctx.Done():
	}
}

func (q *queue) stopWatching() {
	if q.changes != nil {
		q.changes.stop()
	}
}
