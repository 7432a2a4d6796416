package queue

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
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

	job      Job // the job that the current round tries to claim
	claim    *Claim
	finished bool
}

func (r *takeCall) finish(err error) {
	r.finished = true
	r.call.finish(err)
}

// Take claims the oldest free job. It returns nil if there is none within the time to wait. Waiting workers
// are served in the order of their arrival.
func (m *Module) Take(ctx context.Context, c Caller, name string, t Take) (*Claim, error) {
	q := m.queue(name)
	// A round reads the queue with the credentials of its first worker. Check this caller's permission, so that it
	// cannot learn that a queue is empty unless it may read it.
	if checked := q.reader.Load(); checked == nil || *checked != c.Key {
		if _, err := c.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(q.last())}); err != nil {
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

// takeBytesMax limits the size of the jobs that one round returns.
const takeBytesMax = 4 << 20

// missesMax limits the consecutive searches that find none of the jobs which the counts have promised. Usually
// other hosts were faster, but keys that were put into the queue by hand would have the same effect forever.
const missesMax = 5

// takeRound claims jobs for the first workers, or waits for a change if no job is free.
func (q *queue) takeRound(untilArrival context.Context, workers []*takeCall) []*takeCall {
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	first := workers[0]
	f := finder{store: first.Store, keys: q.keys, want: min(len(workers), batchOpsMax)}
	var err error
	q.cursor, err = f.find(ctx, q.cursor)
	switch {
	case failover.Transient(err):
		return finishAll(workers, err) // another member may be able to serve them
	case err != nil:
		failed, others := split(workers, func(r *takeCall) bool { return r.Key == first.Key })
		finishAll(failed, err)
		return others
	case len(f.found) > 0:
		q.misses = 0
		bytes, n := 0, 0
		for ; n < len(f.found) && bytes < takeBytesMax; n++ {
			workers[n].job, bytes = f.found[n], bytes+f.found[n].Size
		}
		byCaller(workers[:n], func(s coord.Store, group []*takeCall) { q.claim(ctx, s, group) })
		return slices.DeleteFunc(workers, func(r *takeCall) bool { return r.finished })
	case f.free > 0 && q.misses < missesMax:
		q.misses++
		return workers
	}

	q.misses = 0
	expired, workers := split(workers, func(r *takeCall) bool { return !time.Now().Before(r.deadline) })
	finishAll(expired, nil)
	if len(workers) > 0 {
		next := slices.MinFunc(workers, func(a, b *takeCall) int { return a.deadline.Compare(b.deadline) })
		waiting, cancel := context.WithDeadline(untilArrival, next.deadline)
		defer cancel()
		kv.Await(waiting, first.Store, f.revision, nil, kv.Changes(q.folder(jobs), pb.WatchCreateRequest_NODELETE),
			kv.Changes(q.folder(claims), pb.WatchCreateRequest_NOPUT), kv.Changes(q.folder(delays), pb.WatchCreateRequest_NOPUT))
	}
	return workers
}

// claim tries to give each worker its job. A worker stays unfinished if another host was faster, or if the job
// turns out to be dead.
func (q *queue) claim(ctx context.Context, s coord.Store, workers []*takeCall) {
	began, ctx := time.Now(), coord.WithQuotaReserve(ctx)
	attempts := make([]*Claim, len(workers))
	written, err := q.workerLeases.commit(ctx, s, began, func(lease func(time.Duration) int64) *pb.TxnRequest {
		txn := &pb.TxnRequest{}
		for i, r := range workers {
			job, unchanged := r.job, kv.Modified(q.of(jobs, r.job.ID), r.job.modified) // Q2
			if job.Attempts >= job.AttemptsMax {
				job.Error = "the claim expired"
				txn.Success = append(txn.Success, kv.Nested(kv.If(unchanged, q.bury(job)...)))
				continue
			}
			job.Attempts, job.Worker, job.Taken, job.Error = job.Attempts+1, r.Worker, now(), ""
			attempts[i] = &Claim{Job: job, Receipt: newReceipt(job.ID, r.TTL), Began: began}
			txn.Success = append(txn.Success, kv.Nested(kv.If(unchanged,
				kv.Get(q.of(body, job.ID)),
				kv.Put(q.of(jobs, job.ID), job.encode(), 0),
				kv.Put(q.of(claims, job.ID), []byte(attempts[i].Receipt.String()), lease(r.TTL)))))
		}
		return txn
	})
	for i, r := range workers {
		if err != nil {
			r.finish(err) // claims that were written nevertheless will expire
			continue
		}
		result := written.Responses[i].GetResponseTxn()
		if !result.Succeeded || attempts[i] == nil {
			continue
		}
		if r.ctx.Err() != nil {
			// The worker has left: undo its attempt. If that fails, the claim expires.
			_, _ = s.KV.Txn(ctx, q.ifClaimed(attempts[i].Receipt,
				kv.Delete(q.of(claims, r.job.ID)), kv.Put(q.of(jobs, r.job.ID), r.job.encode(), 0)))
			continue
		}
		r.claim = attempts[i]
		r.claim.Body = kv.First(result.Responses[0].GetResponseRange()).GetValue()
		r.finish(nil)
	}
}

// bury returns the operations that make a job dead.
func (k keys) bury(j Job) []kv.Op {
	return []kv.Op{kv.Delete(k.of(jobs, j.ID)), kv.Put(k.of(dead, j.ID), j.encode(), 0)}
}
