package queue

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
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
	added    Added
	rejected error
}

// Put appends a job to a queue.
func (m *Module) Put(ctx context.Context, c Caller, name string, p Put) (Added, error) {
	r := &putCall{call: newCall(ctx, c), Put: p}
	if err := m.queue(name).puts.do(m, r); err != nil {
		return Added{}, err
	}
	return r.added, nil
}

// putRound adds the jobs of the first caller that fit into one transaction. Callers take turns, because all
// transactions would compete for the key "last".
func (q *queue) putRound(_ context.Context, requests []*putCall) []*putCall {
	ops, bytes, full := 0, 0, false
	batch, rest := split(requests, func(r *putCall) bool {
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
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	began, checkSpace := time.Now(), sync.OnceValue(func() error { return q.module.space.check(ctx, batch[0].Store) })
	var err error
	for added := false; !added && err == nil; {
		added, err = q.tryPut(ctx, batch[0].Store, batch, began, checkSpace)
	}
	for _, r := range batch {
		r.finish(cmp.Or(err, r.rejected))
	}
	return rest
}

// tryPut returns false if another host has added jobs between its read and its write. A repetition reuses the leases
// and the check of space, since each call in between makes it less likely that a slow host ever succeeds.
func (q *queue) tryPut(ctx context.Context, s coord.Store, batch []*putCall, began time.Time, checkSpace func() error) (bool, error) {
	reads := []kv.Op{kv.Get(q.last()), q.count(jobs), q.count(dead)}
	for _, r := range batch {
		if r.Put.Key != "" {
			reads = append(reads, kv.Get(q.folder(ids)+r.Put.Key))
		}
	}
	read, _, err := kv.Read(ctx, s, reads...)
	if err != nil {
		return false, err
	}
	counter, length := kv.First(read[0]), read[1].Count+read[2].Count
	known := map[string]int64{} // IDs by the key below ids/
	for _, r := range read[3:] {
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
				"and its limit is %d; add workers, or discard dead jobs", q.name, length, read[2].Count, limit)
			full.Exceeded = "queue-length"
			r.rejected = full
		default:
			last, length, accepted = last+1, length+1, append(accepted, r)
			if r.added.ID = last; r.Put.Key != "" {
				known[key] = last
			}
		}
	}
	if len(accepted) == 0 {
		return true, nil
	}

	written, err := q.producerLeases.commit(ctx, s, began, func(lease func(time.Duration) int64) *pb.TxnRequest {
		txn := kv.If(kv.Modified(q.last(), counter.GetModRevision()), kv.Put(q.last(), strconv.AppendInt(nil, last, 10), 0))
		for _, r := range accepted {
			txn.Success = append(txn.Success, q.writesOf(r.Put, r.added.ID, lease)...)
		}
		return txn
	})
	return written.GetSucceeded(), err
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
