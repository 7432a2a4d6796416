package queue

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue/queueplan"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

const namespaceBytesMax = 4 << 10

// Member is the member at which a Module runs. Its methods with a context act for the client of that gRPC call, with its request ID.
type Member interface {
	// Mark returns the point that the member has reached, or nil before format 12.
	Mark() *queuepb.Mark

	// Add proposes a command. request is equal for the attempts of the call. The response has a result for each job.
	Add(ctx context.Context, c *queuepb.AddCommand, request []byte) (*queuepb.PutResponse, error)

	// Enqueue is Add for format 11. It proposes a command for each submission in one entry, and sets their results. An error concerns
	// all of them. In a batch, each has its own request ID; see requestid.OfPart.
	Enqueue(ctx context.Context, k queueplan.Keys, all []*Submission, isBatch bool) error

	// MayHaveParts returns false if Enqueue has left no record for a batch with the request ID and a number of jobs.
	MayHaveParts(ctx context.Context, count int) bool

	// Records calls visit for the values that were written below jobs/ after a revision, in order, until it returns false. It is
	// linearizable, checks no permission, and fails unless the cluster accepts writes.
	Records(ctx context.Context, k queueplan.Keys, after int64, visit func(key string, value []byte) bool) error

	// Claim proposes a command, or in format 11 its claim.
	Claim(context.Context, *queuepb.AdvanceCommand) (*queuepb.ClaimResponse, error)

	// IsRepetition reports whether a Claim with the request ID has been executed.
	IsRepetition(context.Context, *queuepb.ClaimCommand) bool

	LeaseEpoch() LeaseEpoch

	// IsSuperseded reports whether a standby has replaced the member's cluster.
	IsSuperseded() bool

	// LeasedKeys returns the keys that are attached to the leases of queues, as a linearizable read would. It needs no client.
	LeasedKeys(context.Context) (iter.Seq[string], error)

	// EmptyLeases is like LeasedKeys, but returns the leases of producers that have no keys. It checks each just before it yields it.
	EmptyLeases(context.Context) (iter.Seq[int64], error)
}

// LeaseEpoch changes whenever the TTLs of leases may have started again. It is zero unless the member leads a cluster that accepts writes.
type LeaseEpoch struct{ Term, Interruptions uint64 }

// RunAt gives the module its member, before it runs or serves a request.
func (m *Module) RunAt(member Member) { m.member = member }

// Service is the gRPC service of a Module. A proxy has a ProxyService instead.
type Service struct {
	queuepb.UnimplementedQueuesServer
	Module *Module

	// Identify returns the host's own gRPC services with the credentials of a call, and Caller.Key.
	Identify func(context.Context) (kvstore.Store, string)

	// Header returns the first value of a header of a call. Servers pass rpc.Header, so that clients need not link that package.
	Header func(ctx context.Context, name string) (value string, ok bool)

	// UrgentFailed receives the errors of Renew and Release.
	UrgentFailed func(error)
}

// LacksService reports whether a call must do without the service, for example because it has reached etcd.
func LacksService(err error) bool { return status.Code(err) == codes.Unimplemented }

// withCode adds the gRPC code to a fault.
func withCode(f *fault.Fault) error { return status.Error(codes.Code(f.Code), f.Text) }

var (
	errOtherRecord   = status.Error(codes.Unimplemented, "kvorum: the request ID has the record of another kind of request")
	errUnknownOption = status.Error(codes.Unimplemented, "kvorum: the request has an option that this version does not know: upgrade the server")
)

// Enqueue implements queuepb.QueuesServer.
func (s Service) Enqueue(ctx context.Context, r *queuepb.PutRequest) (*queuepb.PutResponse, error) {
	jobs, isBatch := r.Jobs, len(r.Jobs) > 0
	var invalid error
	switch {
	case !isBatch:
		jobs = []*queuepb.Job{cmp.Or(r.Job, new(queuepb.Job))}
		invalid = CheckJob(jobs[0])
	case r.Job != nil:
		return nil, status.Error(codes.InvalidArgument, "kvorum: a request has either a job or jobs")
	default:
		invalid = checkBatch(jobs)
	}
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), invalid, checkRange("search_after", r.SearchAfter, 0, math.MaxInt64))
	if err != nil {
		return nil, err
	}
	p := proposal{queue: q, all: make([]*Submission, len(jobs)), isBatch: isBatch, hasID: s.header(ctx, requestid.Header) != ""}
	for i, job := range jobs {
		p.all[i] = &Submission{Index: i, job: job}
	}
	if r.SearchAfter != 0 {
		if err := q.search(ctx, c, p.all, r.SearchAfter); err != nil {
			return nil, kvstore.StatusOf(err).Err()
		}
	}
	q.add(ctx, c, p.all, p.hasID, p.execute)

	var response *queuepb.PutResponse
	switch first := p.all[0]; {
	case isBatch:
		response, err = batchResponseOf(p.all)
	case kvstore.Is(first.Err, fault.RequestIDReused):
		// The first attempt may have been a transaction, before the data had format 11.
		// Only putOnce can continue it, or tell that it was another request.
		err = errOtherRecord
	default:
		response, err = responseOf(first)
	}
	if err == nil {
		response.Mark = s.Module.member.Mark()
	}
	return response, err
}

func responseOf(s *Submission) (*queuepb.PutResponse, error) {
	if e, ok := errors.AsType[*kvstore.Error](s.Err); ok {
		return &queuepb.PutResponse{Rejection: &queuepb.Failure{HttpStatus: int32(e.Status), Message: e.Message, Exceeded: e.Exceeded}}, nil
	}
	return s.Added, kvstore.StatusOf(s.Err).Err()
}

// batchResponseOf returns an error if the fate of any job is unknown, or if the call has added nothing for a reason such as a missing
// permission. Clients tell these apart with IsRefusal, so the first kind takes precedence.
func batchResponseOf(all []*Submission) (*queuepb.PutResponse, error) {
	if i := slices.IndexFunc(all, func(s *Submission) bool { return s.Err != nil && !isRefusal(s.Err) }); i >= 0 {
		return nil, kvstore.StatusOf(all[i].Err).Err()
	}
	response, isPartial := new(queuepb.PutResponse), slices.ContainsFunc(all, func(s *Submission) bool { return s.Err == nil })
	for _, s := range all {
		result, err := responseOf(s)
		if err != nil && (!isPartial || LacksService(err) || kvstore.Is(err, fault.RequestIDReused)) {
			return nil, err
		} else if err != nil {
			result = &queuepb.PutResponse{Rejection: &queuepb.Failure{HttpStatus: int32(kvstore.HTTPStatusOf(err)), Message: kvstore.StatusOf(err).Message()}}
		}
		response.Results = append(response.Results, result)
	}
	return response, nil
}

// Claim implements queuepb.QueuesServer.
func (s Service) Claim(ctx context.Context, r *queuepb.ClaimRequest) (*queuepb.ClaimResponse, error) {
	done, invalid := s.parseDone(r.Acknowledge)
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), checkWorkers(r.Workers...), invalid)
	if err != nil {
		return nil, err
	}
	member := s.Module.member
	if r.Probe {
		return &queuepb.ClaimResponse{Repeated: member.IsRepetition(ctx, &queuepb.ClaimCommand{Prefix: []byte(q.Keys)})}, nil
	}
	propose := func(ctx context.Context, _ Caller, command *queuepb.ClaimCommand) (*queuepb.ClaimResponse, error) {
		return member.Claim(ctx, &queuepb.AdvanceCommand{Claim: command, DoneId: done.ID, DoneReceipt: []byte(r.Acknowledge)})
	}

	response, err := q.assign(ctx, c, r.Workers, propose)
	return response, kvstore.StatusOf(err).Err()
}

// Take implements queuepb.QueuesServer.
func (s Service) Take(ctx context.Context, r *queuepb.TakeRequest) (*queuepb.TakeResponse, error) {
	began, worker := time.Now(), cmp.Or(r.Worker, new(queuepb.Worker))
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), checkWorkers(worker), checkRange("wait", time.Duration(r.Wait), 0, waitMax))
	if err != nil {
		return nil, err
	}
	var claim *Claim
	var gone bool
	if t := s.takeOf(ctx, r); r.Acknowledge == "" {
		claim, err = q.take(ctx, c, t)
	} else {
		claim, gone, err = q.advance(ctx, c, t, r.Acknowledge)
	}
	if claim == nil {
		return &queuepb.TakeResponse{Gone: gone}, kvstore.StatusOf(err).Err()
	}
	reportResult(ctx, claim.result)
	return &queuepb.TakeResponse{
		Receipt: claim.Receipt.String(), Id: claim.ID, Attempt: int64(claim.Attempts), Body: claim.Body, Waited: int64(claim.Began.Sub(began)),
		Backlog: claim.backlog, Gone: gone,
	}, nil
}

func (s Service) takeOf(ctx context.Context, r *queuepb.TakeRequest) Take {
	t := Take{TTL: time.Duration(r.Worker.GetTtl()), Wait: time.Duration(r.Wait), Worker: r.Worker.GetName(), ID: s.header(ctx, requestid.Header)}
	t.IsRepetition = t.ID != "" && s.header(ctx, extension.RepetitionHeader) != ""
	if deadline, ok := ctx.Deadline(); ok { // a call that has moved here has less time left
		t.Wait = min(t.Wait, time.Until(deadline)*3/4)
	}
	return t
}

// Renew implements queuepb.QueuesServer.
func (s Service) Renew(ctx context.Context, r *queuepb.RenewRequest) (*queuepb.RenewResponse, error) {
	receipt, invalid := ParseReceipt(r.Receipt)
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), invalid)
	if err != nil {
		return nil, err
	}
	gone, err := s.concludeUrgent(q.renew(ctx, urgent(c), receipt, TTLOf(receipt)))
	return &queuepb.RenewResponse{Gone: gone}, err
}

// Release implements queuepb.QueuesServer.
func (s Service) Release(ctx context.Context, r *queuepb.ReleaseRequest) (*queuepb.ReleaseResponse, error) {
	how := Release{Delay: time.Duration(r.Delay), Error: clipReason(string(r.Error)), Interrupted: r.Interrupted, Permanent: r.Permanent}
	receipt, invalid := ParseReceipt(r.Receipt)
	q, c, err := s.open(ctx, r.Namespace, r.Queue, checkKnown(r), invalid, how.check())
	if err != nil {
		return nil, err
	}
	released, err := q.release(ctx, urgent(c), receipt, how)
	gone, err := s.concludeUrgent(err)
	return &queuepb.ReleaseResponse{Gone: gone, Dead: released.Dead, DelaySeconds: released.Delay}, err
}

// urgent returns a caller whose calls use the host's reserve, as those of an urgent route do.
func urgent(c Caller) Caller {
	c.Store = kvstore.NewStore(kvstore.WithReserve(c.Store.Conn))
	return c
}

func (s Service) concludeUrgent(err error) (gone bool, _ error) {
	if err == nil || err == ErrClaimGone {
		return err != nil, nil
	}
	s.UrgentFailed(err)
	return false, kvstore.StatusOf(err).Err()
}

// open returns the queue and the caller of a request, unless one of the checks of its other fields has failed.
func (s Service) open(ctx context.Context, namespace []byte, name string, checks ...error) (*queue, Caller, error) {
	err := cmp.Or(cmp.Or(checks...), CheckName(name), checkRange("the size of the namespace", len(namespace), 0, namespaceBytesMax))
	if err != nil {
		return nil, Caller{}, kvstore.StatusOf(err).Err()
	}
	store, key := s.Identify(ctx)
	return s.Module.queueIn(string(namespace), name), Caller{store, key}, nil
}

func (s Service) header(ctx context.Context, name string) string {
	value, _ := s.Header(ctx, name)
	return requestid.FromHTTP(value)
}

// checkKnown rejects the fields of a later version, which would otherwise be dropped.
func checkKnown(messages ...proto.Message) error {
	for _, m := range messages {
		if len(m.ProtoReflect().GetUnknown()) > 0 {
			return errUnknownOption
		}
	}
	return nil
}

// checkWorkers also shortens their names.
func checkWorkers(workers ...*queuepb.Worker) error {
	err := checkRange("the number of workers", len(workers), 0, queueplan.ClaimantsMax)
	for _, w := range workers {
		err = cmp.Or(err, checkKnown(w), checkRange("ttl", time.Duration(w.Ttl), time.Second, TTLMax))
		w.Name = clip(w.Name)
	}
	return err
}

func checkRange[T cmp.Ordered](name string, value, least, most T) error {
	if value < least || value > most {
		return kvstore.Invalid(name, "must be from %v to %v", least, most)
	}
	return nil
}
