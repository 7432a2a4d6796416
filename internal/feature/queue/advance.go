package queue

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// advance acknowledges a job and claims the next one with one command, which is the first of a take. The claim is nil if no
// job is free. gone says that the claim to acknowledge had ended.
//
// It bypasses the waiting room, so a busy worker could take each new job before a waiting one has sent its claim. Therefore it claims
// nothing while workers wait for a job at this host, and its worker then joins them. Workers at other hosts compete for each job as usual.
func (q *queue) advance(caller context.Context, c Caller, t Take, receipt string) (_ *Claim, gone bool, _ error) {
	if !q.module.life.Admit() {
		return nil, false, route.ErrStopping
	}
	defer q.module.life.Done()

	ctx, cancel := q.module.writeContext() // as in claim
	defer cancel()
	began, id := time.Now(), stepID(t.ID, 0)
	request := &queuepb.ClaimRequest{Namespace: []byte(q.namespace), Queue: q.name, Acknowledge: receipt}
	if !q.waiting.isShort.Load() {
		request.Workers = []*queuepb.Worker{t.worker()}
	}
	r, err := queuepb.NewQueuesClient(c.Store.Conn).Claim(id.attach(ctx), request)
	if err != nil {
		return nil, false, err
	}
	claim, err := q.receive(caller, ctx, c, id, r, began)
	return claim, r.Gone, err
}

// parseDone parses the field acknowledge of a request to a member. The result is zero if that is empty.
func (s Service) parseDone(receipt string) (Receipt, error) {
	switch {
	case receipt == "":
		return Receipt{}, nil
	case s.Module.member.Mark() == nil:
		return Receipt{}, errUnknownOption
	}
	return ParseReceipt(receipt)
}
