package queue

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// Each proxy with an idle worker reserves a new job, and all but one of their claims would commit a command that finds nothing. So a
// proxy's claim is tentative: the member first passes it through its own waiting room, and refuses it if no job is left. A job then costs
// at most one claim at each member. Only the member's handler holds that reservation, so a proxy that dies delays no job.
//
// The member's count costs CPU time, so a busy proxy, which has several reservations at once, sends ordinary claims. So does a member,
// whose workers have already passed its room.
//
// The refusal is an error, and not an empty response, because it leaves no record of the request ID. Package failover takes a response for
// the outcome of all attempts of a call, although a slower one could still claim a job. It reports a refusal only if no attempt can have
// been executed. Otherwise it reports an uncertain outcome, which the proxy resolves with an ordinary claim under the same ID.

// tentativeWaitMax is how long a member holds a tentative claim before it proposes it anyway.
const tentativeWaitMax = 500 * time.Millisecond

// errNoFreeJob has a code that etcd's alerts do not count as a failure.
var errNoFreeJob = status.Error(codes.NotFound, "kvorum: no job is free")

// sendClaim sends a claim to a member. After a refusal of a tentative one, the response is empty and not recorded.
func (q *queue) sendClaim(ctx context.Context, c Caller, id RequestID, workers []*queuepb.Worker) (*queuepb.ClaimResponse, error) {
	member, request := queuepb.NewQueuesClient(c.Store.Conn), &queuepb.ClaimRequest{Queue: q.name, Workers: workers}
	if q.module.member != nil || len(workers) == 0 || q.waiting.reserved.Load() > 1 {
		return member.Claim(id.attach(ctx), request)
	}
	id.Text = cmp.Or(id.Text, requestid.New())
	ctx = id.attach(ctx)
	r, err := member.Claim(metadata.AppendToOutgoingContext(ctx, extension.TentativeHeader, "1"), request)
	switch {
	case err != nil && status.Convert(err).Message() == status.Convert(errNoFreeJob).Message():
		return new(queuepb.ClaimResponse), nil
	case failover.Transient(err) && ctx.Err() == nil:
		return member.Claim(ctx, request)
	}
	return r, err
}

// admitTentative waits until a job is free that no other claim at this member has reserved, and reports false if none is free. The caller
// must call end after its claim. If the room fails or is slow, the claim is admitted, and the state machine decides.
func (q *queue) admitTentative(ctx context.Context, c Caller) (isAdmitted bool, end func()) {
	reservation, end := context.WithCancel(ctx)
	defer time.AfterFunc(tentativeWaitMax, end).Stop()
	now := time.Now()
	isReserved, err := q.awaitReservation(reservation, c, waiter{arrived: now, deadline: now.Add(callTimeout), isTentative: true})
	return isReserved || err != nil, end
}
