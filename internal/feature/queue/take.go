package queue

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Take asks for a job. The zero value is valid.
type Take struct {
	TTL    time.Duration // TTL of the claim; default TTLDefault
	Wait   time.Duration // how long to wait for a job; default: do not wait
	Worker string        // describes the worker to operators

	ID           string // the request ID, if there is one
	IsRepetition bool   // an earlier attempt with that ID may have claimed a job
}

func (t Take) worker() *queuepb.Worker {
	return &queuepb.Worker{Ttl: int64(cmp.Or(t.TTL, TTLDefault)), Name: t.Worker}
}

// Claim is a job that a worker has taken.
type Claim struct {
	ID       int64
	Attempts int // including this one
	Body     []byte
	Receipt  Receipt
	Began    time.Time // the claim lasts for its TTL from this time, at least

	result  string // the value of extension.ResultHeader, if the take's ID was honored
	backlog bool   // see queuepb.TakeResponse
}

// Take claims the oldest free job. It returns nil if there is none within the time to wait. The waiting workers of a host are served in
// the order of their arrival.
func (m *Module) Take(ctx context.Context, c Caller, name string, t Take) (*Claim, error) {
	q := m.queue(name)
	if m.member == nil {
		began := time.Now()
		if claim, err := q.takeAtMember(ctx, c, t); !LacksService(err) {
			return claim, err
		}
		t.Wait = max(0, t.Wait-time.Since(began))
	}
	return q.take(ctx, c, t)
}

// take is Take with a wait in the room of this host.
//
// A take may need several commands, because another host may be faster, or a command may find only jobs to bury. A request ID can
// belong to only one command. So the commands get the IDs ID#0, ID#1 and so on, and the first one that claims a job ends the take. A
// repetition, at any host, first sends the same sequence without a worker. It gets the recorded outcomes, and thereby the claim whose
// response was lost. Its first new command claims nothing, but ends an earlier attempt that is still waiting, which finds that record at
// its next claim. The sequence must have no gap, so a step that the service rejects as unknown, which leaves no record, does not use
// up its ID.
func (q *queue) take(ctx context.Context, c Caller, t Take) (*Claim, error) {
	arrived, step := time.Now(), 0
	for catchesUp := t.IsRepetition; catchesUp; {
		claim, r, err := q.claim(ctx, c, stepID(t.ID, step))
		if claim != nil || failover.Transient(err) {
			return claim, err
		}
		catchesUp = r.GetRepeated() // a store that rejects the call has no such record
		if !LacksService(err) {
			step++
		}
	}

	worker := t.worker()
	for waits := true; ctx.Err() == nil; {
		reservation, endReservation := context.WithCancel(ctx)
		if waits {
			if isReserved, err := q.awaitReservation(reservation, c, waiter{arrived: arrived, deadline: arrived.Add(t.Wait)}); !isReserved {
				endReservation()
				return nil, err
			}
		}
		claim, r, err := q.claim(ctx, c, stepID(t.ID, step), worker)
		endReservation()
		if r.GetRecorded() {
			step++
		}
		switch {
		case claim != nil || err != nil:
			return claim, err
		case r.Incomplete:
			waits = false
		case r.Repeated && t.ID != "", time.Since(arrived) >= t.Wait:
			return nil, nil
		default:
			waits = true
			q.waiting.missed.Store(true)
		}
	}
	return nil, ctx.Err()
}

// takeUnmarked is Take for a caller that does not mark its repetitions. A probe finds the record of an earlier attempt without a write.
// It is repeated after the wait, during which that attempt may have claimed a job.
func (m *Module) takeUnmarked(ctx context.Context, c Caller, name string, t Take) (claim *Claim, err error) {
	q := m.queue(name)
	if !t.IsRepetition {
		t.IsRepetition, err = q.hasClaimed(ctx, c.Store, t.ID)
	}
	if err == nil {
		claim, err = m.Take(ctx, c, name, t)
	}
	if claim != nil || err != nil || t.IsRepetition || t.Wait == 0 {
		return claim, err
	}
	if t.IsRepetition, err = q.hasClaimed(ctx, c.Store, t.ID); !t.IsRepetition {
		return nil, err
	}
	t.Wait = 0
	return m.Take(ctx, c, name, t)
}

// stepID returns the request ID of a command of a take. It needs no position: at worst, a late attempt claims another job.
func stepID(id string, step int) RequestID { return RequestID{Text: requestid.OfPart(id, step)} }

// hasClaimed reports whether a take with an ID has executed a command.
func (q *queue) hasClaimed(ctx context.Context, s kvstore.Store, id string) (bool, error) {
	if id == "" {
		return false, nil
	}
	r, err := queuepb.NewQueuesClient(s.Conn).Claim(stepID(id, 0).attach(ctx), &queuepb.ClaimRequest{Queue: q.name, Probe: true})
	if failover.Transient(err) {
		return false, err
	}
	return r.GetRepeated(), nil // etcd rejects the call, and has no such record
}

// claim executes one command of a take, for at most one worker. The claim is nil if the response has none.
func (q *queue) claim(caller context.Context, c Caller, id RequestID, workers ...*queuepb.Worker) (*Claim, *queuepb.ClaimResponse, error) {
	if !q.module.life.Admit() {
		return nil, nil, route.ErrStopping
	}
	defer q.module.life.Done()

	// The command may take effect after its caller has left, so wait for the outcome in any case.
	ctx, cancel := q.module.writeContext()
	defer cancel()
	began := time.Now()
	request := &queuepb.ClaimRequest{Namespace: []byte(q.namespace), Queue: q.name, Workers: workers}
	r, err := queuepb.NewQueuesClient(c.Store.Conn).Claim(id.attach(ctx), request)
	if LacksService(err) && len(workers) > 0 {
		r, err = q.assign(ctx, c, workers, q.race.claims.do)
	}
	if err != nil {
		return nil, r, err
	}
	claim, err := q.receive(caller, ctx, c, id, r, began)
	return claim, r, err
}

// receive returns the claim in the response to a command, or nil. It undoes the claim if the caller has left.
func (q *queue) receive(caller, ctx context.Context, c Caller, id RequestID, r *queuepb.ClaimResponse, began time.Time) (*Claim, error) {
	if len(r.Claims) == 0 || r.Claims[0].Receipt == "" {
		return nil, nil
	}
	granted := r.Claims[0]
	receipt, err := ParseReceipt(granted.Receipt)
	if err != nil {
		return nil, err
	}

	if caller.Err() != nil {
		if !r.Repeated { // otherwise another attempt may have delivered it
			q.undo(ctx, c.Store, receipt, granted.Previous)
		}
		return nil, caller.Err()
	}
	if r.Repeated { // an unknown part of its TTL has passed
		switch err := q.renew(ctx, c, receipt, TTLOf(receipt)); {
		case err == ErrClaimGone:
			return nil, nil
		case err != nil:
			return nil, err
		}
	}
	claim := &Claim{ID: receipt.ID, Attempts: int(queueplan.ParseRecord(granted.Job).Attempts), Body: granted.Body, Receipt: receipt, Began: began}
	claim.backlog = r.Backlog
	switch {
	case id.Text == "":
	case r.Repeated:
		claim.result = requestid.Repeated
	case r.Recorded:
		claim.result = requestid.Executed
	}
	return claim, nil
}

// undo takes back the attempt of a worker that has left, unless its repetition has received the claim, and so has renewed it. If that
// fails, the claim expires.
func (q *queue) undo(ctx context.Context, s kvstore.Store, r Receipt, previous []byte) {
	key := q.Of(queueplan.Claims, r.ID)
	request := ifClaimed(q.Keys, r, txn.Delete(key), txn.Put(q.Of(queueplan.Jobs, r.ID), previous, 0))
	request.Compare = append(request.Compare, &pb.Compare{Key: []byte(key), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}})
	_, _ = s.KV.Txn(kvstore.WithQuotaReserve(ctx), request)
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
			claimant := &queuepb.Claimant{Name: []byte(w.Name), Seconds: txn.Seconds(time.Duration(w.Ttl)), Random: rand.Int64()}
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
