package queue

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

const (
	claimsMax         = takeBytesMax / JobBytesMax // workers in one call
	namespaceBytesMax = 4 << 10
	digestBytes       = 32
)

// Service is the gRPC service of a Module that runs at a member.
type Service struct {
	queuepb.UnimplementedQueuesServer
	Module *Module
}

// lacksService reports whether a call has reached etcd, or a member or proxy before version 0.9.0.
func lacksService(err error) bool { return status.Code(err) == codes.Unimplemented }

// Put implements queuepb.QueuesServer.
func (s Service) Put(ctx context.Context, r *queuepb.PutRequest) (*queuepb.PutResponse, error) {
	p := decodePut(r.Job)
	q, caller, err := s.open(ctx, r.Namespace, r.Queue, cmp.Or(
		checkRange("the size of the job", len(p.Body), 0, JobBytesMax), checkRange("delay", p.Delay, 0, DelayMax),
		checkRange("attempts", p.Attempts, 1, AttemptsMax), checkRange("length_max", p.LengthMax, 1, LengthMax),
		checkRange("the size of the key", len(p.Key), 0, textBytesMax), checkRange("key_ttl", p.KeyTTL, time.Second, DelayMax),
		checkRange("the size of the digest", len(r.Digest), digestBytes, digestBytes),
	))
	if err != nil {
		return nil, err
	}
	header := func(name string) string {
		return requestid.FromHTTP(cmp.Or(metadata.ValueFromIncomingContext(ctx, name)...))
	}
	id := header(requestid.Header)
	marker := &queuepb.Marker{Id: id, Position: header(requestid.PositionHeader), Digest: r.Digest}
	if id != "" && !requestid.Chosen(id) && p.Key != "" {
		marker.Id = "job-" + id // putOnce must learn of a repetition, which the store reports only for a chosen ID
	}

	added, result, err := q.putOnce(ctx, caller, p, marker)
	if result != "" && requestid.Chosen(id) {
		_ = grpc.SetHeader(ctx, metadata.Pairs(requestid.ResultHeader, result)) // the client may have left
	}
	if errors.As(err, new(*coord.Error)) && err != errStopping {
		return &queuepb.PutResponse{Rejection: encodeFailure(err)}, nil
	}
	hasQuota := s.Module.member.HasQuota(q.folder(ids))
	return &queuepb.PutResponse{Id: added.ID, Duplicate: added.Duplicate, HasQuota: hasQuota}, coord.StatusOf(err).Err()
}

// Claim implements queuepb.QueuesServer.
func (s Service) Claim(ctx context.Context, r *queuepb.ClaimRequest) (*queuepb.ClaimResponse, error) {
	invalid := checkRange("the number of workers", len(r.Workers), 1, claimsMax)
	for _, w := range r.Workers {
		invalid = cmp.Or(invalid, checkRange("ttl", time.Duration(w.Ttl), time.Second, TTLMax))
		w.Name = clip(w.Name)
	}
	q, caller, err := s.open(ctx, r.Namespace, r.Queue, invalid)
	if err != nil {
		return nil, err
	}
	if err := q.checkReader(ctx, caller.Store); err != nil {
		return nil, err
	}
	claimed, err := q.assign(ctx, caller, r.Workers)
	return &queuepb.ClaimResponse{Claims: claimed}, coord.StatusOf(err).Err()
}

// open returns the queue and the caller of a request. invalid is the error in its other fields, if any.
func (s Service) open(ctx context.Context, namespace []byte, name string, invalid error) (*queue, Caller, error) {
	if err := cmp.Or(invalid, CheckName(name), checkRange("the size of the namespace", len(namespace), 0, namespaceBytesMax)); err != nil {
		return nil, Caller{}, coord.StatusOf(err).Err()
	}
	identity, err := s.Module.member.Identify(ctx)
	if err != nil {
		return nil, Caller{}, err
	}
	return s.Module.queueIn(string(namespace), name), s.Module.callerFor(identity), nil
}

// callerFor returns a caller that shares transactions with the other logins of its user.
func (m *Module) callerFor(identity *queuepb.Caller) Caller {
	key := "u" + strconv.FormatUint(identity.GetRevision(), 10) + ":" + string(identity.GetUser())
	return Caller{Store: m.member.StoreOf(identity), Key: key, identity: identity}
}

func checkRange[T cmp.Ordered](name string, value, least, most T) error {
	if value < least || value > most {
		return coord.Invalid(name, "must be from %v to %v", least, most)
	}
	return nil
}

func encodeFailure(err error) *queuepb.Failure {
	if e, ok := errors.AsType[*coord.Error](err); ok {
		return &queuepb.Failure{HttpStatus: int32(e.Status), Message: e.Message, Exceeded: e.Exceeded}
	}
	s := coord.StatusOf(err)
	return &queuepb.Failure{Code: uint32(s.Code()), Message: s.Message()}
}

func decodeFailure(f *queuepb.Failure) error {
	switch {
	case f == nil:
		return nil
	case f.HttpStatus != 0:
		return &coord.Error{Status: int(f.HttpStatus), Message: f.Message, Exceeded: f.Exceeded}
	}
	return status.Error(codes.Code(f.Code), f.Message)
}
