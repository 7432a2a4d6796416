package queue

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// If each proxy watched a queue for its idle workers, every job would wake all proxies, and each would count the jobs and send a claim.
// So a proxy forwards its takes, which then wait in the room of a member. That room wakes one take for each job, and the other proxies
// send nothing. A proxy uses its own room only if the store lacks the service.
//
// A waiting take occupies a stream of the connection that all clients of the proxy share. So only a few takes of each queue wait at the
// members, and the others wait at the proxy, in order, for one of those to end. If many queues reach the limit for the whole proxy,
// further takes use its own room.

const (
	forwardedTakesMax    = 32 // for each queue
	allForwardedTakesMax = 64 // half of the streams that nginx allows on a connection

	// takeSlack is how long a forwarded take may exceed its wait, which begins again if the take moves to another member.
	takeSlack = time.Second
)

var (
	errTakeOverdue = errors.New("the take is overdue")
	errNoStream    = status.Error(codes.Unimplemented, "kvorum: too many takes are forwarded") // see LacksService
)

// ProxyService is the gRPC service of a proxy's Module. The proxy passes it every Take. It forwards the other calls itself, and passes them
// here only if the store lacks the service. Claim is not among them, because its caller is a host, which then races.
type ProxyService struct{ Service }

// Enqueue adds a single job by a transaction. The caller of a batch must send its jobs one at a time, and that of an
// automatic job must fall back to its key.
func (s ProxyService) Enqueue(ctx context.Context, r *queuepb.PutRequest) (*queuepb.PutResponse, error) {
	if len(r.Jobs) > 0 || r.Job.GetAutomatic() {
		return s.UnimplementedQueuesServer.Enqueue(ctx, r)
	}
	job := cmp.Or(r.Job, new(queuepb.Job))
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), CheckJob(job))
	if err != nil {
		return nil, err
	}
	added, result, err := q.putOnce(ctx, c, job, RequestID{s.header(ctx, requestid.Header), s.header(ctx, extension.PositionHeader)})
	reportResult(ctx, result)
	if e, ok := errors.AsType[*kvstore.Error](err); ok && isRefusal(e) {
		return responseOf(&Submission{Err: e})
	}
	return &queuepb.PutResponse{Id: added.ID, Duplicate: added.Duplicate}, kvstore.StatusOf(err).Err()
}

// Take forwards a take, including the fields that this version does not know.
func (s ProxyService) Take(ctx context.Context, r *queuepb.TakeRequest) (*queuepb.TakeResponse, error) {
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkRange("wait", time.Duration(r.Wait), 0, waitMax))
	if err != nil {
		return nil, err
	}
	began := time.Now()
	response, result, err := q.forwardTake(ctx, c, r, s.takeOf(ctx, r))
	if LacksService(err) {
		r.Wait = max(0, r.Wait-int64(time.Since(began)))
		return s.Service.Take(ctx, r)
	}
	reportResult(ctx, result)
	return response, kvstore.StatusOf(err).Err()
}

// reportResult sets extension.ResultHeader in the response to a gRPC call, unless result is empty.
func reportResult(ctx context.Context, result string) {
	if result != "" {
		_ = grpc.SetHeader(ctx, metadata.Pairs(extension.ResultHeader, result)) // the client may have left
	}
}

// takeAtMember is take for a route of a proxy.
func (q *queue) takeAtMember(ctx context.Context, c Caller, t Take) (*Claim, error) {
	began := time.Now()
	r, result, err := q.forwardTake(ctx, c, &queuepb.TakeRequest{Queue: q.name, Worker: t.worker()}, t)
	if err != nil || r.Receipt == "" {
		return nil, err
	}
	receipt, err := ParseReceipt(r.Receipt)
	if err != nil {
		return nil, err
	}
	claim := &Claim{ID: r.Id, Attempts: int(r.Attempt), Body: r.Body, Receipt: receipt, Began: began.Add(time.Duration(r.Waited)), result: result}

	// Began lies far too early if the take has moved between members, and the worker would then consider its claim lost.
	if now := time.Now(); now.Sub(claim.Began) > TTLOf(receipt)/4 && q.renew(ctx, c, receipt, TTLOf(receipt)) == nil {
		claim.Began = now
	}
	return claim, nil
}

// forwardTake sends a request to a member, with the wait and the ID of t. It also returns the value of extension.ResultHeader, if there is one.
func (q *queue) forwardTake(ctx context.Context, c Caller, request *queuepb.TakeRequest, t Take) (r *queuepb.TakeResponse, result string, err error) {
	if !q.module.life.Admit() {
		return nil, "", route.ErrStopping
	}
	defer q.module.life.Done()
	arrived, id := time.Now(), cmp.Or(t.ID, requestid.New()) // with an ID, the failure of a member costs no attempt
	send := func(ctx context.Context, wait time.Duration) {
		ctx = (RequestID{Text: id}).attach(ctx)
		if t.IsRepetition {
			ctx = metadata.AppendToOutgoingContext(ctx, extension.RepetitionHeader, "1")
		}
		attempt, header, sent := proto.CloneOf(request), metadata.MD{}, time.Now()
		attempt.Wait = int64(max(0, wait))
		if r, err = queuepb.NewQueuesClient(c.Store.Conn).Take(ctx, attempt, grpc.Header(&header)); r.GetReceipt() != "" {
			r.Waited += int64(sent.Sub(arrived))
			if t.ID != "" {
				result = cmp.Or(header[extension.ResultHeader]...)
			}
		}
	}

	// A caller without an ID cannot ask for a lost claim. So the proxy learns the outcome even if that caller leaves, and returns its job.
	sendWithoutWait := func() {
		if t.ID != "" {
			send(ctx, 0)
			return
		}
		detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		send(detached, 0)
		if ctx.Err() != nil {
			if receipt, invalid := ParseReceipt(r.GetReceipt()); invalid == nil {
				_, _ = q.release(detached, c, receipt, Release{Interrupted: true}) // after an error, the claim expires
			}
			r, err = nil, ctx.Err()
		}
	}

	// A repetition must not wait for a slot, since the claim of an earlier attempt may expire meanwhile.
	if t.Wait == 0 || (t.IsRepetition && len(q.forwarded) == cap(q.forwarded)) {
		sendWithoutWait()
		if t.Wait == 0 || err != nil || r.Receipt != "" {
			return r, result, err
		}
	}

	waiting, endWait := context.WithCancelCause(ctx) // a deadline would reach the member, which would shorten the wait
	defer endWait(nil)
	defer context.AfterFunc(q.module.life.Context(), func() { endWait(route.ErrStopping) })()
	deadline := arrived.Add(t.Wait)
	select {
	case q.forwarded <- struct{}{}:
		defer func() { <-q.forwarded }()
		defer q.module.forwarding.Add(-1)
		if q.module.forwarding.Add(1) > allForwardedTakesMax {
			return nil, "", errNoStream
		}
	case <-time.After(time.Until(deadline)):
	case <-waiting.Done():
		return nil, "", context.Cause(waiting)
	}
	defer time.AfterFunc(time.Until(deadline)+takeSlack, func() { endWait(errTakeOverdue) }).Stop()
	send(waiting, time.Until(deadline))
	if status.Code(err) == codes.Unavailable && waiting.Err() == nil {
		// The pool tries each member once, but a wait may outlast a restart of all of them.
		t.IsRepetition = true
		send(waiting, time.Until(deadline))
	}
	if cause := context.Cause(waiting); err != nil && cause != nil {
		t.IsRepetition = true
		if cause == errTakeOverdue || t.ID == "" {
			sendWithoutWait()
		}
		if cause != errTakeOverdue && r.GetReceipt() == "" {
			err = cause
		}
	}
	return r, result, err
}
