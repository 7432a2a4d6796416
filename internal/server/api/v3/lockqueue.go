package v3

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Locks and elections are queues: the keys below a name, ordered by creation. The
// first key holds the lock or leads. Each key is named after the lease that it is
// attached to, so a client whose lease ends leaves the queue.
//
// The layout is that of the recipes in etcd's client library, which can use the same
// queues.

// sessionSeconds is the TTL of the lease for requests without one. It is not renewed.
const sessionSeconds = 60

// place is a client's place in a queue.
type place struct {
	queue   state.Span // all keys of the queue
	key     []byte
	created int64 // revision, by which the queue is ordered
	lease   int64
}

// queueOf returns the keys of the queue for a name.
func queueOf(name []byte) state.Span {
	from := append(slices.Clone(name), '/')
	to := slices.Clone(from)
	to[len(to)-1]++
	return state.Span{Key: from, End: to}
}

func createdIs(key []byte, revision int64) []*pb.Compare {
	return []*pb.Compare{{
		Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL, Key: key,
		TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision},
	}}
}

func opRange(r *pb.RangeRequest) []*pb.RequestOp {
	return []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: r}}}
}

func opPut(r *pb.PutRequest) []*pb.RequestOp {
	return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: r}}}
}

func opDelete(r *pb.DeleteRangeRequest) []*pb.RequestOp {
	return []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}}
}

// enter appends a key with a value to the queue for a name. If the lease has a key in
// the queue already, enter returns the place of that key, and its key-value pair in
// before.
func (s *server) enter(ctx context.Context, name []byte, session int64, value []byte) (p place, before *mvccpb.KeyValue, err error) {
	p.queue = queueOf(name)
	err = s.gate.Auth.Allow(ctx, func(a state.Access) error { return a.ReadWrite(p.queue.Key, p.queue.End) })
	if err != nil {
		return p, nil, err
	}
	if session == 0 {
		granted, err := lease{server: s}.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: sessionSeconds})
		if err != nil {
			return p, nil, err
		}
		session = granted.ID
	}
	p.lease = session
	p.key = fmt.Appendf(slices.Clone(p.queue.Key), "%x", session)
	resp, err := s.txn(ctx, &pb.TxnRequest{
		Compare: createdIs(p.key, 0),
		Success: opPut(&pb.PutRequest{Key: p.key, Value: value, Lease: session}),
		Failure: opRange(&pb.RangeRequest{Key: p.key}),
	})
	if err != nil {
		return p, nil, err
	}
	p.created = resp.Header.Revision
	if !resp.Succeeded {
		before = resp.Responses[0].GetResponseRange().Kvs[0]
		p.created = before.CreateRevision
	}
	return p, before, nil
}

func (s *server) txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return propose[*pb.TxnResponse](ctx, s, state.Txn, r)
}

// reach returns once a place is the first of its queue, with a header of the revision
// at which it was. In the same view it checks that the key, and therefore the lease,
// still exists.
func (s *server) reach(ctx context.Context, p place) (*pb.ResponseHeader, error) {
	for {
		view, err := s.gate.Reads.View(ctx, true)
		if err != nil {
			return nil, err
		}
		own, err := s.first(ctx, view, &pb.RangeRequest{Key: p.key})
		if err != nil {
			return nil, err
		}
		if own == nil || own.CreateRevision != p.created {
			return nil, fault.SessionExpired
		}
		ahead, err := s.first(ctx, view, &pb.RangeRequest{
			Key: p.queue.Key, RangeEnd: p.queue.End, KeysOnly: true, MaxCreateRevision: p.created - 1,
			SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
		})
		if err != nil {
			return nil, err
		}
		if ahead == nil {
			return s.header(view.Revision), nil
		}
		if err := s.awaitEither(ctx, ahead.Key, p.key, view.Revision); err != nil {
			return nil, err
		}
	}
}

// first returns the first pair of r, or nil.
func (s *server) first(ctx context.Context, view *state.View, r *pb.RangeRequest) (*mvccpb.KeyValue, error) {
	r.Limit = 1
	a, err := s.gate.Reads.Range(ctx, view, r)
	if err != nil {
		return nil, err
	}
	if got := state.Decode(a).Kvs; len(got) > 0 {
		return got[0], nil
	}
	return nil, nil
}

// awaitEither returns once one of two keys has been deleted: the next one in the queue, or that of
// the caller, whose lease has ended.
func (s *server) awaitEither(ctx context.Context, a, b []byte, seen state.Revision) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 2)
	for _, key := range [][]byte{a, b} {
		go func() { ended <- s.awaitEnd(ctx, key, seen) }()
	}
	err := <-ended
	cancel()
	<-ended
	return err
}

// awaitEnd returns once a key that existed at a revision has been deleted, or if the
// history since then has been compacted.
func (s *server) awaitEnd(ctx context.Context, key []byte, seen state.Revision) error {
	for e, err := range s.backend.Hub().Follow(ctx, state.Span{Key: key}, seen+1) {
		if err == fault.Compacted {
			return nil
		}
		if err != nil || e.Deleted {
			return err
		}
	}
	return nil
}

// leaveTimeout is the time limit of leave.
const leaveTimeout = 5 * time.Second

// leave deletes the key of a client whose call has ended early.
func (s *server) leave(ctx context.Context, p place) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	// If this fails, the key is deleted with its lease.
	_, _ = s.txn(ctx, &pb.TxnRequest{
		Compare: createdIs(p.key, p.created),
		Success: opDelete(&pb.DeleteRangeRequest{Key: p.key}),
	})
}
