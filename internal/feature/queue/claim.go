package queue

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// Receipt identifies one attempt at a job.
type Receipt = queueplan.Receipt

// TTLOf returns the TTL with which a job was taken.
func TTLOf(r Receipt) time.Duration { return time.Duration(r.Seconds) * time.Second }

// ParseReceipt parses the result of Receipt.String.
func ParseReceipt(text string) (r Receipt, _ error) {
	if parts := strings.SplitN(text, "-", 3); len(parts) == 3 {
		r.ID, r.Seconds = queueplan.Number(parts[0]), queueplan.Number(parts[1])
		r.Random, _ = strconv.ParseInt(parts[2], 10, 64)
	}
	if r.ID == 0 || r.Seconds == 0 || r.Seconds > txn.Seconds(TTLMax) || r.String() != text {
		return Receipt{}, kvstore.Invalid("receipt", "must be the %s header of a take response", HeaderReceipt)
	}
	return r, nil
}

// ErrClaimGone rejects a receipt that comes too late.
var ErrClaimGone = kvstore.Errorf(http.StatusGone,
	"the claim no longer exists: it has expired, or its job was already acknowledged or released")

// ifClaimed returns a transaction that is executed only while the receipt is valid (Q3).
func ifClaimed(k queueplan.Keys, r Receipt, ops ...txn.Op) *pb.TxnRequest {
	return txn.If(txn.Equals(k.Of(queueplan.Claims, r.ID), r.String()), ops...)
}

func unlessGone(r *pb.TxnResponse, err error) error {
	if err == nil && !r.Succeeded {
		return ErrClaimGone
	}
	return err
}

// Acknowledge deletes a job that is done. It succeeds at most once for each job.
func Acknowledge(ctx context.Context, s kvstore.Store, name string, r Receipt) error {
	var plan queueplan.Txn
	k := keysOf(name)
	k.Remove(&plan, r.ID)
	return unlessGone(s.KV.Txn(ctx, ifClaimed(k, r, plan.Ops...)))
}

// Renew makes a claim last for ttl from now.
func (m *Module) Renew(ctx context.Context, c Caller, name string, r Receipt, ttl time.Duration) error {
	return m.queue(name).renew(ctx, c, r, ttl)
}

func (q *queue) renew(ctx context.Context, c Caller, r Receipt, ttl time.Duration) error {
	ctx, began := kvstore.WithQuotaReserve(ctx), time.Now()
	return q.workerLeases.retry(func() error {
		lease, err := q.workerLeases.get(ctx, c, began, ttl)
		if err != nil {
			return err
		}
		return unlessGone(c.Store.KV.Txn(ctx, ifClaimed(q.Keys, r, txn.Put(q.Of(queueplan.Claims, r.ID), []byte(r.String()), lease))))
	})
}

// BackOff as the delay of a Release chooses one that doubles with each attempt.
const BackOff time.Duration = -1

func backOff(attempts int64) time.Duration {
	return min(time.Second<<min(max(attempts-1, 0), 20), 10*time.Minute)
}

// Release ends an attempt that has not finished its job.
type Release struct {
	Delay time.Duration // time until the next attempt, or BackOff
	Error string

	// Interrupted says that the job is not at fault, for example because its worker restarts. The attempt does not
	// count, and BackOff is no delay.
	Interrupted bool

	// Permanent says that no further attempt can succeed. The job is dead at once.
	Permanent bool
}

// check rejects a release that contradicts itself.
func (r Release) check() error {
	if r.Permanent && (r.Interrupted || r.Delay != BackOff) {
		return kvstore.Invalid("permanent", "excludes delay and interrupted")
	}
	return checkRange("delay", r.Delay, BackOff, DelayMax)
}

// ReasonBytesMax is how much of Release.Error is stored. Even if each byte needs an escape, the record stays within the size that
// package queueplan accepts.
const ReasonBytesMax = 1000

func clipReason(text string) string { return clipTo(ReasonBytesMax, text) }

// Released reports whether a released job is dead, or when it is retried.
type Released struct {
	Dead  bool  `json:"dead"`
	Delay int64 `json:"delay" doc:"In seconds."`
}

// ReleaseAt has a member release a job. See LacksService for the error of a store that cannot.
func ReleaseAt(ctx context.Context, s kvstore.Store, name string, r Receipt, how Release) (Released, error) {
	response, err := queuepb.NewQueuesClient(s.Conn).Release(ctx, &queuepb.ReleaseRequest{
		Queue: name, Receipt: r.String(), Delay: int64(how.Delay), Error: []byte(clipReason(how.Error)),
		Interrupted: how.Interrupted, Permanent: how.Permanent,
	})
	if response.GetGone() {
		err = ErrClaimGone
	}
	return Released{Dead: response.GetDead(), Delay: response.GetDelaySeconds()}, err
}

// Release gives a job back. After its last attempt or a permanent failure, the job is dead.
func (m *Module) Release(ctx context.Context, c Caller, name string, r Receipt, how Release) (Released, error) {
	if m.member == nil { // only a member stores the due time of a delay
		if released, err := ReleaseAt(ctx, c.Store, name, r, how); !LacksService(err) {
			return released, err
		}
	}
	return m.queue(name).release(ctx, c, r, how)
}

func (q *queue) release(ctx context.Context, c Caller, r Receipt, how Release) (Released, error) {
	read, _, err := txn.Read(ctx, c.Store, txn.Get(q.Of(queueplan.Jobs, r.ID)))
	if err != nil {
		return Released{}, err
	}
	if txn.First(read[0]) == nil {
		return Released{}, ErrClaimGone
	}
	job := queueplan.ParseRecord(txn.First(read[0]).Value).WithError(how.Error)
	if how.Interrupted {
		job.Attempts, how.Delay = max(0, job.Attempts-1), max(0, how.Delay)
	}
	if how.Delay == BackOff {
		how.Delay = backOff(job.Attempts)
	}
	result := Released{Delay: txn.Seconds(how.Delay)}
	if how.Permanent || job.Attempts >= job.AttemptsMax {
		result = Released{Dead: true}
	}
	ctx, began := kvstore.WithQuotaReserve(ctx), time.Now()
	return result, q.workerLeases.retry(func() error {
		var plan queueplan.Txn
		if result.Dead {
			q.Bury(&plan, r.ID, job)
		} else {
			plan.Put([]byte(q.Of(queueplan.Jobs, r.ID)), job.Encode(), 0)
		}
		if !result.Dead && how.Delay > 0 {
			lease, err := q.workerLeases.get(ctx, c, began, how.Delay)
			if err != nil {
				return err
			}
			q.Delay(&plan, r.ID, q.module.dueTime(began, how.Delay), lease)
		}
		return unlessGone(c.Store.KV.Txn(ctx, ifClaimed(q.Keys, r, append(plan.Ops, txn.Delete(q.Of(queueplan.Claims, r.ID)))...)))
	})
}
