package queue

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// KeyTTLDefault is how long an idempotency key is remembered by default.
const KeyTTLDefault = 10 * time.Minute

// Put is a job to add. The zero value is valid.
type Put struct {
	Body      []byte
	Delay     time.Duration
	Attempts  int           // default AttemptsDefault
	LengthMax int64         // default LengthMax
	Key       string        // idempotency key: a second put with it adds nothing
	KeyTTL    time.Duration // default KeyTTLDefault
}

// Added is the result of a put.
type Added struct {
	ID        int64 `json:"id"`
	Duplicate bool  `json:"duplicate"` // an earlier put with the same key has added the job
}

type putCall struct {
	call
	Put
	marker *queuepb.Marker // if not nil, it has yet to be written; see requestid.go
	yields bool            // the call ends with errOutrun instead of racing again

	added    Added
	rejected error
}

var errOutrun = errors.New("queue: another host has added a job first")

// Put appends a job to a queue. It races with other hosts until it succeeds.
func (m *Module) Put(ctx context.Context, c Caller, name string, p Put) (Added, error) {
	return m.queue(name).put(&putCall{call: newCall(ctx, c), Put: p})
}

func (q *queue) put(r *putCall) (Added, error) {
	r.stays = r.Put.Key == "" // it could not be repeated if the leader failed
	if err := q.puts.do(q.module, r); err != nil {
		return Added{}, err
	}
	return r.added, nil
}

// putRound adds the jobs of the first caller that fit into one transaction. Callers take turns, because all
// transactions would compete for the key "last".
func (q *queue) putRound(_ context.Context, requests []*putCall) []*putCall {
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	if rest, isForwarded := forward(ctx, q, requests); isForwarded {
		return rest
	}
	batch, rest := nextBatch(requests)
	s := batch[0].Store
	began, checkSpace := time.Now(), sync.OnceValue(func() error { return q.module.space.check(ctx, s) })
	for ; len(batch) > 0; batch = unfinished(batch) {
		q.tryPut(ctx, s, batch, began, checkSpace)
	}
	return rest
}

func nextBatch(requests []*putCall) (batch, rest []*putCall) {
	ops, bytes, full := 0, 0, false
	return split(requests, func(r *putCall) bool {
		if full || r.call.Key != requests[0].call.Key {
			return false
		}
		ops, bytes = ops+2, bytes+len(r.Body)+len(r.Put.Key)
		if r.Delay > 0 {
			ops++
		}
		if r.Put.Key != "" {
			ops++
		}
		full = ops > batchOpsMax || bytes > batchBytesMax
		return !full
	})
}

// tryPut reads the queue and adds jobs. It leaves them unfinished if another host has added some in between. A repetition reuses
// the leases and the check of space, since each further call makes it less likely that a slow host ever succeeds.
func (q *queue) tryPut(ctx context.Context, s coord.Store, batch []*putCall, began time.Time, checkSpace func() error) {
	var (
		p   putPlan
		err error
	)
	if q.module.member != nil {
		p, _ = q.plan(ctx, s, batch, true, checkSpace) // an error may be outdated too
	}
	if len(p.accepted) < len(batch) {
		p, err = q.plan(ctx, s, batch, false, checkSpace)
	}
	if outdated, _ := split(batch, (*putCall).isOutdated); len(outdated) > 0 {
		finishAll(outdated, errOutdated)
		return
	}
	isOutrun := false
	if err == nil && len(p.accepted) > 0 {
		isOutrun, err = q.commit(ctx, s, p, began)
	}

	isUnmarked := coord.Is(err, queuepb.ErrUnmarked)
	for _, r := range batch {
		switch {
		case isUnmarked && r.marker == nil: // that concerns the others
		case err != nil:
			r.finish(err)
		case r.marker != nil: // the plan has not accepted it, and only its marker can tell whether it is a repetition
			r.finish(queuepb.ErrUnmarked)
		case !isOutrun:
			r.finish(r.rejected)
		case r.yields:
			r.finish(errOutrun)
		}
	}
}

// putPlan is the jobs that one transaction adds.
type putPlan struct {
	accepted []*putCall
	last     int64 // the highest ID afterwards
	modified int64 // the revision of the key "last" on which the plan is based
}

// plan reads the queue, and sets the result that each request has if the plan is committed.
//
// A local read needs no quorum, but may be stale. That is safe for a plan that accepts all jobs, since its transaction fails if the
// key "last" has changed (Q4). It is not safe for a duplicate or a rejection, whose reason may have ended.
func (q *queue) plan(ctx context.Context, s coord.Store, batch []*putCall, local bool, checkSpace func() error) (putPlan, error) {
	reads := []kv.Op{kv.Get(q.last()), q.count(jobs), q.count(dead)}
	for _, r := range batch {
		if r.Put.Key != "" {
			reads = append(reads, kv.Get(q.folder(ids)+r.Put.Key))
		}
	}
	found, _, err := read(ctx, s, local, reads...)
	if err != nil {
		return putPlan{}, err
	}
	counter, length := kv.First(found[0]), found[1].Count+found[2].Count
	known := map[string]int64{} // IDs by the key below ids/
	for _, r := range found[3:] {
		if pair := kv.First(r); pair != nil {
			known[string(pair.Key)] = number(pair.Value)
		}
	}

	last, noSpace := number(counter.GetValue()), checkSpace()
	var accepted []*putCall
	for _, r := range batch {
		key := q.folder(ids) + r.Put.Key
		r.added, r.rejected = Added{}, nil
		switch limit := cmp.Or(r.LengthMax, LengthMax); {
		case known[key] != 0:
			r.added = Added{ID: known[key], Duplicate: true}
		case noSpace != nil:
			r.rejected = noSpace
		case length >= limit:
			full := coord.Errorf(http.StatusTooManyRequests, "the queue %q is full: it has %d jobs, of which %d are dead, "+
				"and its limit is %d; add workers, or discard dead jobs", q.name, length, found[2].Count, limit)
			full.Exceeded = "queue-length"
			r.rejected = full
		default:
			last, length, accepted = last+1, length+1, append(accepted, r)
			if r.added.ID = last; r.Put.Key != "" {
				known[key] = last
			}
		}
	}
	return putPlan{accepted, last, counter.GetModRevision()}, nil
}

// commit writes the markers of a plan, and then its jobs, unless another host has added some.
func (q *queue) commit(ctx context.Context, s coord.Store, p putPlan, began time.Time) (isOutrun bool, _ error) {
	ctx = q.withMarkers(ctx, p.accepted)
	written, err := q.producerLeases.commit(ctx, s, began, func(lease func(time.Duration) int64) *pb.TxnRequest {
		txn := kv.If(kv.Modified(q.last(), p.modified), kv.Put(q.last(), strconv.AppendInt(nil, p.last, 10), 0))
		for _, r := range p.accepted {
			txn.Success = append(txn.Success, q.writesOf(r.Put, r.added.ID, lease)...)
		}
		return txn
	})
	if err != nil {
		return false, err
	}
	for _, r := range p.accepted {
		r.marker = nil
	}
	return !written.Succeeded, nil
}

func (q *queue) writesOf(p Put, id int64, lease func(time.Duration) int64) []kv.Op {
	job := Job{Enqueued: now(), Size: len(p.Body), AttemptsMax: cmp.Or(p.Attempts, AttemptsDefault)}
	ops := []kv.Op{kv.Put(q.of(jobs, id), job.encode(), 0), kv.Put(q.of(body, id), p.Body, 0)}
	if p.Delay > 0 {
		ops = append(ops, kv.Put(q.of(delays, id), q.module.delayValue(p.Delay), lease(p.Delay)))
	}
	if p.Key != "" {
		ops = append(ops, kv.Put(q.folder(ids)+p.Key, strconv.AppendInt(nil, id, 10), lease(cmp.Or(p.KeyTTL, KeyTTLDefault))))
	}
	return ops
}

func (k keys) count(folder string) kv.Op {
	r := kv.Prefix(k.folder(folder))
	r.CountOnly = true
	return kv.Range(r)
}
