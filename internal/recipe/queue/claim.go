package queue

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// Receipt identifies one attempt at a job. Its random part, unlike a revision, does not recur after a restore.
type Receipt struct {
	id, seconds, random int64
}

func newReceipt(id int64, ttl time.Duration) Receipt {
	return Receipt{id, kv.Seconds(ttl), rand.Int64()}
}

func (r Receipt) String() string { return fmt.Sprintf("%d-%d-%d", r.id, r.seconds, r.random) }

// TTL returns the TTL with which the job was taken.
func (r Receipt) TTL() time.Duration { return time.Duration(r.seconds) * time.Second }

// ParseReceipt parses the result of Receipt.String.
func ParseReceipt(text string) (r Receipt, _ error) {
	if parts := strings.SplitN(text, "-", 3); len(parts) == 3 {
		r.id, r.seconds = number([]byte(parts[0])), number([]byte(parts[1]))
		r.random, _ = strconv.ParseInt(parts[2], 10, 64)
	}
	if r.id == 0 || r.seconds == 0 || r.seconds > kv.Seconds(TTLMax) || r.String() != text {
		return Receipt{}, coord.Invalid("receipt", "must be the %s header of a take response", HeaderReceipt)
	}
	return r, nil
}

// ErrClaimGone rejects a receipt that comes too late.
var ErrClaimGone = coord.Errorf(http.StatusGone,
	"the claim no longer exists: it has expired, or its job was already acknowledged or released")

// ifClaimed returns a transaction that is executed only while the receipt is valid (Q3).
func (k keys) ifClaimed(r Receipt, ops ...kv.Op) *pb.TxnRequest {
	return kv.If(kv.Equals(k.of(claims, r.id), r.String()), ops...)
}

func unlessGone(r *pb.TxnResponse, err error) error {
	if err == nil && !r.Succeeded {
		return ErrClaimGone
	}
	return err
}

type ackCall struct {
	call
	receipt Receipt
}

// Acknowledge deletes a job that is done. It succeeds at most once for each job.
func (m *Module) Acknowledge(ctx context.Context, c Caller, name string, r Receipt) error {
	return m.queue(name).acks.do(m, &ackCall{newCall(ctx, c), r})
}

func (q *queue) ackRound(_ context.Context, requests []*ackCall) []*ackCall {
	ctx, cancel := context.WithTimeout(q.module.ctx, callTimeout)
	defer cancel()
	n := min(len(requests), batchOpsMax)
	byCaller(requests[:n], func(s coord.Store, group []*ackCall) {
		txn := &pb.TxnRequest{}
		for _, r := range group {
			id := r.receipt.id
			txn.Success = append(txn.Success, kv.Nested(q.ifClaimed(r.receipt,
				kv.Delete(q.of(claims, id)), kv.Delete(q.of(jobs, id)), kv.Delete(q.of(body, id)))))
		}
		written, err := s.KV.Txn(ctx, txn)
		if err != nil {
			finishAll(group, err)
			return
		}
		for i, r := range group {
			// All comparisons see the state before the transaction. If it has the same receipt twice, both
			// hold, but only the first deletes the claim.
			result := written.Responses[i].GetResponseTxn()
			if result.Succeeded && result.Responses[0].GetResponseDeleteRange().Deleted > 0 {
				r.finish(nil)
			} else {
				r.finish(ErrClaimGone)
			}
		}
	})
	return requests[n:]
}

// Renew makes a claim last for ttl from now.
func (m *Module) Renew(ctx context.Context, c Caller, name string, r Receipt, ttl time.Duration) error {
	q, ctx := m.queue(name), coord.WithQuotaReserve(ctx)
	return unlessGone(q.workerLeases.commit(ctx, c.Store, time.Now(), func(lease func(time.Duration) int64) *pb.TxnRequest {
		return q.ifClaimed(r, kv.Put(q.of(claims, r.id), []byte(r.String()), lease(ttl)))
	}))
}

// BackOff as the delay of a Release chooses one that doubles with each attempt.
const BackOff time.Duration = -1

func backOff(attempts int) time.Duration {
	return min(time.Second<<min(max(attempts-1, 0), 20), 10*time.Minute)
}

// Release ends an attempt that has not finished its job.
type Release struct {
	Delay time.Duration // time until the next attempt, or BackOff
	Error string

	// Interrupted says that the job is not at fault, for example because its worker restarts. The attempt does not
	// count, and BackOff is no delay.
	Interrupted bool
}

// Released reports whether a released job is dead, or when it is retried.
type Released struct {
	Dead  bool  `json:"dead"`
	Delay int64 `json:"delay" doc:"In seconds."`
}

// Release gives a job back. After its last attempt, the job is dead.
func (m *Module) Release(ctx context.Context, c Caller, name string, r Receipt, how Release) (Released, error) {
	q := m.queue(name)
	read, _, err := kv.Read(ctx, c.Store, kv.Get(q.of(jobs, r.id)))
	if err != nil {
		return Released{}, err
	}
	if kv.First(read[0]) == nil {
		return Released{}, ErrClaimGone
	}
	job := jobOf(kv.First(read[0]))
	job.Error = how.Error
	if how.Interrupted {
		job.Attempts, how.Delay = max(0, job.Attempts-1), max(0, how.Delay)
	}
	if how.Delay == BackOff {
		how.Delay = backOff(job.Attempts)
	}
	result := Released{Delay: kv.Seconds(how.Delay)}
	if job.Attempts >= job.AttemptsMax {
		result = Released{Dead: true}
	}
	ctx = coord.WithQuotaReserve(ctx)
	return result, unlessGone(q.workerLeases.commit(ctx, c.Store, time.Now(), func(lease func(time.Duration) int64) *pb.TxnRequest {
		ops := []kv.Op{kv.Put(q.of(jobs, r.id), job.encode(), 0)}
		if result.Dead {
			ops = q.bury(job)
		} else if how.Delay > 0 {
			ops = append(ops, kv.Put(q.of(delays, r.id), m.delayValue(how.Delay), lease(how.Delay)))
		}
		return q.ifClaimed(r, append(ops, kv.Delete(q.of(claims, r.id)))...)
	}))
}
