package state

import (
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// The commands of queues contain no writes, but what package queueplan needs to compute them from the current keys; see
// docs/decisions/0033-queues.md. The facts of addKind and advanceKind begin like those of the kinds that they replace.

// queueFanOut is the queueplan.Finder.FanOut of commands. Counts need no round trip here, so a small one does the least work.
const queueFanOut = 4

// enqueue is retired with format 11. Otherwise a late attempt could add the job of a batch again, since an addKind leaves no record
// under the ID of that job.
func (b *batch) enqueue(c *queuepb.EnqueueCommand) (Outcome, error) {
	if b.next.Format >= addFormat {
		return refuse(queueplan.ErrRetired), nil
	}
	c.KnownId = 0
	if c.Job != nil {
		c.Job.Automatic = false
	}
	q := b.openQueue(c.Prefix)
	results, err := queueplan.Enqueue(q.read, q, q.Keys, c)
	if err != nil {
		return refused(err)
	}
	added := results[0]
	if added.Refusal != nil {
		return refuse(added.Refusal), nil
	}

	b.recordFact(added.ID)
	b.recordAsTxn(q.plan, 0)

	return b.executePlan(q, &queuepb.PutResponse{Id: added.ID, Duplicate: added.Duplicate})
}

func (r *replay) enqueue(*queuepb.EnqueueCommand) (*queuepb.PutResponse, error) {
	return &queuepb.PutResponse{Id: r.fact(), Duplicate: true}, nil
}

// addJobs records the ID of each job, or 0 if it was refused. If it refuses a job and adds none, it leaves no record, so that the same
// request may succeed later.
func (b *batch) addJobs(c *queuepb.AddCommand) (Outcome, error) {
	q := b.openQueue(c.Prefix)
	results, err := queueplan.Enqueue(q.read, q, q.Keys, c.Jobs...)
	if err != nil {
		return refused(err)
	}

	for _, added := range results {
		b.recordFact(added.ID)
		if added.Refusal != nil && len(q.plan) == 0 {
			b.recording = false
		}
	}

	if !b.needsOutcomes {
		return b.executePlan(q, nil)
	}
	return b.executePlan(q, responseOf(results))
}

func (r *replay) addJobs(c *queuepb.AddCommand) (*queuepb.PutResponse, error) {
	results := make([]queueplan.Added, len(c.Jobs))
	for i := range results {
		id := r.fact()
		results[i] = queueplan.Added{ID: id, Duplicate: id != 0}
	}
	return responseOf(results), nil
}

// responseOf gives a refused job the ID 0.
func responseOf(results []queueplan.Added) *queuepb.PutResponse {
	response, all := &queuepb.PutResponse{Results: make([]*queuepb.PutResponse, len(results))}, make([]queuepb.PutResponse, len(results))
	for i, added := range results {
		all[i].Id, all[i].Duplicate, response.Results[i] = added.ID, added.Duplicate, &all[i]
	}
	return response
}

func (b *batch) claim(c *queuepb.ClaimCommand) (Outcome, error) {
	q := b.openQueue(c.Prefix)
	p, err := b.planClaim(q, c, 0)
	if err != nil {
		return refused(err)
	}

	b.recordAsTxn(q.plan, q.steps)

	return b.executePlan(q, &queuepb.ClaimResponse{Claims: p.Claims, Incomplete: p.Incomplete, Recorded: b.recording})
}

func (b *batch) advance(c *queuepb.AdvanceCommand) (_ Outcome, err error) {
	if c.Claim == nil || c.DoneId < 0 || c.DoneId >= queueplan.IDEnd {
		return refuse(fault.Malformed), nil
	}
	q, gone := b.openQueue(c.Claim.Prefix), false
	if c.DoneId != 0 {
		if gone, err = queueplan.Acknowledge(q.read, q, q.Keys, c.DoneId, c.DoneReceipt); err != nil {
			return refused(err)
		}
	}
	claims := q.Count(queueplan.Claims) // the oldest free job usually follows the last of them
	p, err := b.planClaim(q, c.Claim, q.IDOf(queueplan.Claims, q.keys.Last(claims.Key, claims.End))+1)
	if err != nil {
		return refused(err)
	}

	b.recordFlag(gone)

	return b.executePlan(q, &queuepb.ClaimResponse{Claims: p.Claims, Incomplete: p.Incomplete, Recorded: b.recording, Backlog: p.Backlog, Gone: gone})
}

// planClaim plans a claim with a queueplan.Finder.Cursor, and records its receipts.
func (b *batch) planClaim(q *queueKeys, c *queuepb.ClaimCommand, cursor int64) (queueplan.ClaimPlan, error) {
	if len(c.Claimants) > queueplan.ClaimantsMax {
		return queueplan.ClaimPlan{}, fault.Malformed
	}
	p, err := queueplan.Claim(&queueplan.Finder{Read: q.read, Keys: q.Keys, FanOut: queueFanOut, Cursor: cursor}, q, c)
	b.recordFlag(p.Incomplete)
	b.recordFact(int64(len(p.Receipts)))
	for _, receipt := range p.Receipts {
		b.recordFact(receipt.ID)
		b.recordFact(receipt.Seconds)
		b.recordFact(receipt.Random)
	}
	return p, err
}

// claim reads the current keys instead of their history, since a claim that has ended must not be delivered.
func (r *replay) claim(c *queuepb.ClaimCommand) (*queuepb.ClaimResponse, error) {
	q := new(queueKeys).open(c.GetPrefix(), r.keys, r.access)
	response := &queuepb.ClaimResponse{Incomplete: r.fact() != 0, Recorded: true, Repeated: true}
	for range min(r.fact(), queueplan.ClaimantsMax) {
		receipt := queueplan.Receipt{ID: int64(uint64(r.fact()) % queueplan.IDEnd), Seconds: r.fact(), Random: r.fact()}
		claim, err := queueplan.Recall(q.read, q.Keys, receipt)
		if err != nil {
			return nil, err
		}
		response.Claims = append(response.Claims, claim)
	}
	return response, nil
}

func (r *replay) advance(c *queuepb.AdvanceCommand) (*queuepb.ClaimResponse, error) {
	response, err := r.claim(c.Claim)
	if err == nil {
		response.Gone = c.DoneId != 0 && r.fact() != 0
	}
	return response, err
}

// recordAsTxn ends a record of format 11, which has the facts of a transaction: that it and its nested ones have succeeded, and that
// each deletion has found one key. Nothing reads them, but the checksum covers them.
func (b *batch) recordAsTxn(p Plan, nested int) {
	for range 1 + nested {
		b.recordFlag(true)
	}
	for _, op := range p {
		if op.action == deletes {
			b.recordFact(1)
		}
	}
}
