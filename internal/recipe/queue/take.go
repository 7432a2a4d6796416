package queue

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/queueplan"
	"github.com/kvorum/kvorum/internal/format/requestid"
	"github.com/kvorum/kvorum/internal/recipe/kv"
)

// Take asks for a job. The zero value is valid.
type Take struct {
	TTL    time.Duration // TTL of the claim; default TTLDefault
	Wait   time.Duration // how long to wait for a job; default: do not wait
	Worker string        // describes the worker to operators

	ID           string // the request ID, if there is one
	IsRepetition bool   // an earlier attempt with that ID may have claimed a job
}

// Claim is a job that a worker has taken.
type Claim struct {
	Job
	Body    []byte
	Receipt Receipt
	Began   time.Time // the claim lasts for its TTL from this time, at least

	result string // the value of requestid.ResultHeader, if the take's ID was honored
}

// Take claims the oldest free job. It returns nil if there is none within the time to wait. The waiting workers of a host are served in
// the order of their arrival.
//
// A take may need several commands, because another host may be faster, or a command may find only jobs to bury. A request ID can
// belong to only one command. So the commands get the IDs ID#0, ID#1 and so on, and the first one that claims a job ends the take. A
// repetition, at any host, begins with the same sequence without waiting. It gets the recorded outcomes, and thereby the claim whose
// response was lost. Its first new command also ends an earlier attempt that is still waiting, which finds that record at its next turn.
func (m *Module) Take(ctx context.Context, c Caller, name string, t Take) (*Claim, error) {
	q, arrived := m.queue(name), time.Now()
	t.TTL = cmp.Or(t.TTL, TTLDefault)
	catchesUp, waits := t.IsRepetition, !t.IsRepetition
	for step := 0; ctx.Err() == nil; step++ {
		turn, endTurn := context.WithCancel(ctx)
		if waits {
			if hasTurn, err := q.awaitTurn(turn, c, arrived, t.Wait); !hasTurn {
				endTurn()
				return nil, err
			}
		}
		claim, r, err := q.claim(ctx, c, t, step)
		endTurn()
		switch {
		case claim != nil || err != nil:
			return claim, err
		case r.Incomplete, r.Repeated && catchesUp:
			waits = false
		case r.Repeated && t.ID != "", time.Since(arrived) >= t.Wait:
			return nil, nil
		default:
			catchesUp, waits = false, true
			q.waiting.missed.Store(true)
		}
	}
	return nil, ctx.Err()
}

// stepID returns the request ID of a command of a take. It needs no position: at worst, a late attempt claims another job.
func stepID(id string, step int) RequestID {
	if id == "" {
		return RequestID{}
	}
	return RequestID{Text: id + "#" + strconv.Itoa(step)}
}

// hasClaimed reports whether a take with an ID has executed a command, for a caller that does not mark its repetitions.
func (q *queue) hasClaimed(ctx context.Context, s coord.Store, id string) (bool, error) {
	if id == "" {
		return false, nil
	}
	r, err := queuepb.NewQueuesClient(s.Conn).Claim(stepID(id, 0).attach(ctx), &queuepb.ClaimRequest{Queue: q.name})
	if failover.Transient(err) {
		return false, err
	}
	return r.GetRepeated(), nil // earlier versions reject the call, and have no such record
}

// claim executes one command of a take. The claim is nil if the response has none.
func (q *queue) claim(caller context.Context, c Caller, t Take, step int) (*Claim, *queuepb.ClaimResponse, error) {
	// The command may take effect after its caller has left, so wait for the outcome in any case.
	ctx, cancel := q.module.writeContext()
	defer cancel()
	began := time.Now()
	request := &queuepb.ClaimRequest{Queue: q.name, Workers: []*queuepb.Worker{{Ttl: int64(t.TTL), Name: t.Worker}}}
	r, err := queuepb.NewQueuesClient(c.Store.Conn).Claim(stepID(t.ID, step).attach(ctx), request)
	if LacksService(err) {
		r, err = q.assign(ctx, c, request.Workers, q.raceToClaim)
	}
	if err != nil || len(r.Claims) == 0 || r.Claims[0].Receipt == "" {
		return nil, r, err
	}
	granted := r.Claims[0]
	receipt, err := ParseReceipt(granted.Receipt)
	if err != nil {
		return nil, r, err
	}

	if caller.Err() != nil && (t.ID == "" || !r.Recorded) { // no repetition can get this claim
		q.undo(ctx, c.Store, receipt, granted.Job)
		return nil, r, caller.Err()
	}
	if r.Repeated { // an unknown part of its TTL has passed
		switch err := q.renew(ctx, c, receipt, TTLOf(receipt)); {
		case err == ErrClaimGone:
			return nil, r, nil
		case err != nil:
			return nil, r, err
		}
	}
	claim := &Claim{Job: jobOf(receipt.ID, granted.Job), Body: granted.Body, Receipt: receipt, Began: began}
	switch {
	case t.ID == "":
	case r.Repeated:
		claim.result = requestid.Repeated
	case r.Recorded:
		claim.result = requestid.Executed
	}
	return claim, r, nil
}

// undo takes back the attempt of a worker that will not receive its claim. If that fails, the claim expires.
func (q *queue) undo(ctx context.Context, s coord.Store, r Receipt, job []byte) {
	record := queueplan.ParseRecord(job)
	record.Attempts--
	txn := ifClaimed(q.Keys, r, kv.Delete(q.Of(queueplan.Claims, r.ID)), kv.Put(q.Of(queueplan.Jobs, r.ID), record.Encode(), 0))
	_, _ = s.KV.Txn(coord.WithQuotaReserve(ctx), txn)
}

// assign turns the request of some workers into a command, and has it executed by the state machine or by this host.
func (q *queue) assign(
	ctx context.Context, c Caller, workers []*queuepb.Worker,
	execute func(context.Context, Caller, *queuepb.ClaimCommand) (*queuepb.ClaimResponse, error),
) (r *queuepb.ClaimResponse, err error) {
	err = q.workerLeases.retry(func() (err error) {
		began := time.Now()
		command := &queuepb.ClaimCommand{Prefix: []byte(q.Keys), Time: began.UnixMilli()}
		for _, w := range workers {
			claimant := &queuepb.Claimant{Name: []byte(w.Name), Seconds: kv.Seconds(time.Duration(w.Ttl)), Random: rand.Int64()}
			if claimant.Lease, err = q.workerLeases.get(ctx, c, began, time.Duration(w.Ttl)); err != nil {
				return err
			}
			command.Claimants = append(command.Claimants, claimant)
		}
		r, err = execute(ctx, c, command)
		return err
	})
	return r, err
}
