package queue

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// race executes commands where the store cannot. The host reads the queue, runs the planner, and sends its transaction, which fails
// if another host has changed the queue in between. The commands of one host wait in lines, so that they do not compete with each
// other, and those of one caller share a transaction.
type race struct {
	enqueues line[*queuepb.EnqueueCommand, *queuepb.PutResponse]
	claims   line[*queuepb.ClaimCommand, *queuepb.ClaimResponse] // each command has one claimant

	// Owned by the goroutine of claims.
	cursor int64
	misses int
}

type (
	enqueueCall = call[*queuepb.EnqueueCommand, *queuepb.PutResponse]
	claimCall   = call[*queuepb.ClaimCommand, *queuepb.ClaimResponse]
)

// raceToAdd appends a job. It races with other hosts until it succeeds.
func (q *queue) raceToAdd(ctx context.Context, c Caller, job *queuepb.Job) (Added, error) {
	s := &Submission{job: job}
	q.add(ctx, c, []*Submission{s}, false, func(ctx context.Context, c Caller, _ []*Submission) error {
		s.Added, s.Err = q.race.enqueues.do(ctx, c, s.Command)
		if kvstore.Is(s.Err, queueplan.ErrFull) || kvstore.Is(s.Err, queueplan.ErrUnknown) {
			return nil
		}
		return s.Err
	})
	return Added{ID: s.Added.GetId(), Duplicate: s.Added.GetDuplicate()}, s.Err
}

// enqueueRound adds the jobs of the first caller that fit into one transaction.
func (q *queue) enqueueRound(_ context.Context, requests []*enqueueCall) []*enqueueCall {
	ctx, cancel := q.module.writeContext()
	defer cancel()
	var commands []*queuepb.EnqueueCommand
	ops, bytes := 0, 0
	batch, rest := split(requests, func(r *enqueueCall) bool {
		if r.Key != requests[0].Key {
			return false
		}
		ops += len(queueplan.EnqueueOutline(q.Keys, r.request).Success)
		bytes += len(r.request.Job.Body) + len(r.request.Job.Key)
		if ops > batchOpsMax || bytes > batchBytesMax || len(commands) == batchOpsMax {
			return false
		}
		commands = append(commands, r.request)
		return true
	})

	results, err := q.commitJobs(ctx, batch[0].Store, commands)
	for i, r := range batch {
		switch {
		case err != nil:
			r.fail(err)
		case results[i].Refusal != nil:
			r.fail(results[i].Refusal)
		default:
			r.finish(&queuepb.PutResponse{Id: results[i].ID, Duplicate: results[i].Duplicate})
		}
	}
	return rest
}

func (q *queue) commitJobs(ctx context.Context, s kvstore.Store, commands []*queuepb.EnqueueCommand) ([]queueplan.Added, error) {
	for {
		var plan queueplan.Txn
		results, err := queueplan.Enqueue(readerOf(ctx, s), &plan, q.Keys, commands...)
		if len(plan.Ops) == 0 {
			return results, err
		}
		if written, err := s.KV.Txn(ctx, plan.Steps()[0]); err != nil || written.Succeeded {
			return results, err
		}
	}
}

// missesMax limits the consecutive searches that find none of the jobs which the counts have promised. Usually
// other hosts were faster, but keys that were put into the queue by hand would have the same effect forever.
const missesMax = 5

// claimRound claims jobs for the first workers of the first caller. A worker stays in the line until it has a job, or none is free.
func (q *queue) claimRound(_ context.Context, requests []*claimCall) []*claimCall {
	ctx, cancel := q.module.writeContext()
	defer cancel()
	first := requests[0]
	command := &queuepb.ClaimCommand{Time: first.request.Time}
	batch, _ := split(requests, func(r *claimCall) bool { return r.Key == first.Key })
	for _, r := range batch[:min(len(batch), queueplan.ClaimantsMax)] {
		command.Claimants = append(command.Claimants, r.request.Claimants...)
	}

	f := newFinder(ctx, first.Store, q.Keys)
	f.Cursor = q.race.cursor
	var plan queueplan.Txn
	_, err := queueplan.Claim(f, &plan, command)
	q.race.cursor = f.Cursor
	switch {
	case err != nil:
		return failCaller(requests, err)
	case len(plan.Ops) == 0 && f.Free > 0 && q.race.misses < missesMax:
		q.race.misses++
		return requests
	}
	q.race.misses = 0
	if len(plan.Ops) == 0 {
		for _, r := range requests {
			r.finish(new(queuepb.ClaimResponse))
		}
		return nil
	}

	written, err := first.Store.KV.Txn(kvstore.WithQuotaReserve(ctx), plan.Nested())
	if err != nil {
		return failCaller(requests, err) // claims that were written nevertheless will expire
	}
	for i, claim := range plan.Claims(written) {
		if claim != nil {
			batch[i].finish(&queuepb.ClaimResponse{Claims: []*queuepb.Claim{claim}})
		}
	}
	return slices.DeleteFunc(requests, (*claimCall).isFinished)
}

// writeContext returns the context of a write for several requests. It outlasts the module, so that a host that is stopping still
// delivers the result.
func (m *Module) writeContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(m.life.Context()), callTimeout)
}

func newFinder(ctx context.Context, s kvstore.Store, k queueplan.Keys) *queueplan.Finder {
	const fanOut = 32 // the counts of a step fit into one transaction
	return &queueplan.Finder{Read: readerOf(ctx, s), Keys: k, FanOut: fanOut}
}

// readerOf returns a linearizable reader of a store.
func readerOf(ctx context.Context, s kvstore.Store) queueplan.Reader {
	return func(ranges ...queueplan.Range) ([]queueplan.Result, error) {
		ops := make([]txn.Op, len(ranges))
		for i, r := range ranges {
			ops[i] = opOf(r)
		}
		responses, _, err := txn.Read(ctx, s, ops...)
		results := make([]queueplan.Result, len(responses))
		for i, r := range responses {
			results[i].Count = r.Count
			for _, pair := range r.Kvs {
				planned := queueplan.Pair{Key: string(pair.Key), Modified: pair.ModRevision, Source: receivedValue(pair.Value)}
				results[i].Pairs = append(results[i].Pairs, planned)
			}
		}
		return results, err
	}
}

// receivedValue is the queueplan.Source of one pair.
type receivedValue []byte

func (v receivedValue) ValueOf(string) ([]byte, error) { return v, nil }

func opOf(r queueplan.Range) txn.Op {
	return txn.Range(&pb.RangeRequest{Key: []byte(r.Key), RangeEnd: []byte(r.End), Limit: r.Limit, CountOnly: r.Limit == 0, KeysOnly: r.KeysOnly})
}
