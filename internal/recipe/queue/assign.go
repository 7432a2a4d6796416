package queue

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// assignCall asks for the oldest free job, without waiting for one.
type assignCall struct {
	call
	worker *queuepb.Worker

	job   Job            // the job that the current round tries to claim
	claim *queuepb.Claim // nil if no job is free
}

// assign claims jobs for workers. The claim of a worker has no receipt if no job is free.
func (q *queue) assign(ctx context.Context, c Caller, workers []*queuepb.Worker) (claimed []*queuepb.Claim, _ error) {
	requests := make([]*assignCall, len(workers))
	for i, w := range workers {
		requests[i] = &assignCall{call: newCall(ctx, c), worker: w}
	}
	q.assignments.add(q.module, requests...)
	var failure error
	for _, r := range requests {
		if err := r.wait(); err != nil {
			failure = err
		} else {
			claimed = append(claimed, cmp.Or(r.claim, new(queuepb.Claim)))
		}
	}
	if failure != nil {
		for _, claim := range claimed {
			q.undo(c.Store, claim)
		}
		return nil, failure
	}
	return claimed, nil
}

// takeBytesMax limits the size of the jobs that one round returns.
const takeBytesMax = 4 << 20

// missesMax limits the consecutive searches that find none of the jobs which the counts have promised. Usually
// other hosts were faster, but keys that were put into the queue by hand would have the same effect forever.
const missesMax = 5

// assignRound claims jobs for the first workers.
func (q *queue) assignRound(_ context.Context, workers []*assignCall) []*assignCall {
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	if rest, isForwarded := forward(ctx, q, workers); isForwarded {
		return rest
	}
	f, err := q.findJobs(ctx, workers[0].Store, min(len(workers), batchOpsMax))
	if outdated, rest := split(workers, (*assignCall).isOutdated); len(outdated) > 0 {
		finishAll(outdated, errOutdated)
		return rest
	}
	switch {
	case err != nil:
		return finishCaller(workers, err)
	case len(f.found) > 0:
		q.misses = 0
		bytes, n := 0, 0
		for ; n < len(f.found) && bytes < takeBytesMax; n++ {
			workers[n].job, bytes = f.found[n], bytes+f.found[n].Size
		}
		byCaller(workers[:n], func(s coord.Store, group []*assignCall) { q.claim(ctx, s, group) })
		return unfinished(workers)
	case f.free > 0 && q.misses < missesMax:
		q.misses++
		return workers
	}
	q.misses = 0
	return finishAll(workers, nil)
}

// findJobs finds the oldest free jobs. A claim is safe after a stale read (Q2), but could pass over an older job. So only a leader
// that has applied all commits reads its own state. A quorum always confirms that no job is free.
func (q *queue) findJobs(ctx context.Context, s coord.Store, want int) (f finder, err error) {
	if q.module.standing().IsCurrent {
		f = finder{store: s, keys: q.keys, want: want, local: true}
		if q.cursor, err = f.find(ctx, q.cursor); err == nil && len(f.found) > 0 {
			return f, nil
		}
	}
	f = finder{store: s, keys: q.keys, want: want}
	q.cursor, err = f.find(ctx, q.cursor)
	return f, err
}

// claim tries to give each worker its job. A worker stays unfinished if another host was faster, or if the job
// turns out to be dead.
func (q *queue) claim(ctx context.Context, s coord.Store, workers []*assignCall) {
	began, ctx := time.Now(), coord.WithQuotaReserve(ctx)
	attempts := make([]*queuepb.Claim, len(workers))
	written, err := q.workerLeases.commit(ctx, s, began, func(lease func(time.Duration) int64) *pb.TxnRequest {
		txn := &pb.TxnRequest{}
		for i, r := range workers {
			job, unchanged := r.job, kv.Modified(q.of(jobs, r.job.ID), r.job.modified) // Q2
			if job.Attempts >= job.AttemptsMax {
				job.Error = "the claim expired"
				txn.Success = append(txn.Success, kv.Nested(kv.If(unchanged, q.bury(job)...)))
				continue
			}
			job.Attempts, job.Worker, job.Taken, job.Error = job.Attempts+1, r.worker.Name, now(), ""
			ttl := time.Duration(r.worker.Ttl)
			attempts[i] = &queuepb.Claim{Receipt: newReceipt(job.ID, ttl).String(), Job: job.encode(), Previous: r.job.encode()}
			txn.Success = append(txn.Success, kv.Nested(kv.If(unchanged,
				kv.Get(q.of(body, job.ID)),
				kv.Put(q.of(jobs, job.ID), attempts[i].Job, 0),
				kv.Put(q.of(claims, job.ID), []byte(attempts[i].Receipt), lease(ttl)))))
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
		attempts[i].Body = kv.First(result.Responses[0].GetResponseRange()).GetValue()
		q.deliver(r, attempts[i])
	}
}

// deliver finishes a request with its claim, which may be nil.
func (q *queue) deliver(r *assignCall, claim *queuepb.Claim) {
	if err := r.ctx.Err(); err != nil {
		q.undo(r.Store, claim)
		r.finish(err)
		return
	}
	r.claim = claim
	r.finish(nil)
}

// undo takes back the attempt of a worker that will not receive its claim, if there is one. If that fails, the claim expires.
func (q *queue) undo(s coord.Store, claim *queuepb.Claim) {
	r, err := ParseReceipt(claim.GetReceipt())
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(coord.WithQuotaReserve(q.module.ctx), callTimeout)
	defer cancel()
	_, _ = s.KV.Txn(ctx, q.ifClaimed(r, kv.Delete(q.of(claims, r.id)), kv.Put(q.of(jobs, r.id), claim.Previous, 0)))
}

// bury returns the operations that make a job dead.
func (k keys) bury(j Job) []kv.Op {
	return []kv.Op{kv.Delete(k.of(jobs, j.ID)), kv.Put(k.of(dead, j.ID), j.encode(), 0)}
}
