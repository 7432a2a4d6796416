package v3

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// heartbeats is the service for heartbeats outside a watch stream.
type heartbeats struct {
	heartbeatpb.UnimplementedHeartbeatsServer
	*server
}

func (s heartbeats) Send(ctx context.Context, r *heartbeatpb.Request) (*heartbeatpb.Response, error) {
	if proto.Size(r) > heartbeatpb.RequestBytesMax {
		return &heartbeatpb.Response{Declined: true}, nil
	}
	return s.heartbeat(ctx, r), nil
}

// heartbeat executes a heartbeat; see docs/decisions/0032-heartbeat.md. It returns no errors: after a response that confirms
// nothing, the client makes ordinary calls, whose errors are reported, counted and audited.
func (s *server) heartbeat(ctx context.Context, r *heartbeatpb.Request) *heartbeatpb.Response {
	arrived := time.Now()
	interval := s.fleet.Book(arrived)
	if !r.Periodic { // a caller waits for it
		return s.tryHeartbeat(ctx, r)
	}
	s.fleet.gather(ctx)
	response := s.tryHeartbeat(ctx, r)
	if !response.Declined || !s.backend.Status().CutOff {
		return response
	}

	// A client whose heartbeat is declined checks all members, and moves its watchers. During an election, the load of hundreds
	// that do so would cause the next one. So the heartbeat waits for a leader, and then renews its leases without any
	// further request. If only this member is cut off, the client misses the response, and finds another one.
	limited, cancel := context.WithDeadline(ctx, arrived.Add(interval.Patience()))
	defer cancel()
	if s.backend.Barrier(limited) != nil {
		return response
	}
	return s.tryHeartbeat(ctx, r)
}

func (s *server) tryHeartbeat(ctx context.Context, r *heartbeatpb.Request) *heartbeatpb.Response {
	declined := &heartbeatpb.Response{Declined: true}
	if s.gate.Admission.Recovering() || s.gate.Admission.Enter(ctx, false) != nil || s.backend.View().ReadOnly() != nil {
		return declined
	}
	ctx, cancel := s.gate.Limited(ctx)
	defer cancel()

	// The renewals come first, because they do not wait for a long apply.
	intact, err := s.renewHoldings(ctx, r.Holdings)
	if err != nil {
		return declined
	}
	view, err := s.gate.Reads.View(ctx, true)
	if err != nil || view.ReadOnly() != nil {
		return declined
	}
	access, err := s.gate.Auth.Access(ctx, view)
	if err != nil || access.User() != nil {
		return declined
	}
	for i, h := range r.Holdings {
		intact[i] = intact[i] && areUnchanged(view, access, h.Keys)
	}
	return &heartbeatpb.Response{
		Intact: intact, Cluster: uint64(s.backend.Status().Cluster), Lineage: view.Lineage.ID[:], Revision: int64(view.Revision),
		Authentication: view.Users().Enabled(), Position: state.RequestsOf(view).End.String(),
		IntervalMs: s.fleet.Interval().Milliseconds(),
	}
}

// renewHoldings renews the leases that the client may renew, and reports for each holding whether all of its leases were.
func (s *server) renewHoldings(ctx context.Context, holdings []*heartbeatpb.Holding) (renewed []bool, _ error) {
	began := time.Now()
	access, err := s.gate.Auth.Access(ctx, s.backend.View())
	if err != nil {
		return nil, err
	}
	renewed = make([]bool, len(holdings))
	var ids []state.LeaseID
	for i, h := range holdings {
		renewed[i] = !slices.ContainsFunc(h.Leases, func(id int64) bool { return access.WriteLease(state.LeaseID(id)) != nil })
		if !renewed[i] {
			continue
		}
		for _, id := range h.Leases {
			ids = append(ids, state.LeaseID(id))
		}
	}

	var ttls []int64
	for some := range slices.Chunk(ids, keepAlivesMax) {
		more, err := s.backend.Renew(ctx, some)
		s.gate.Audit.RecordRenewals(ctx, began, some, err)
		if err != nil {
			return nil, err
		}
		ttls = append(ttls, more...)
	}
	for i, h := range holdings {
		if renewed[i] {
			renewed[i] = !slices.Contains(ttls[:len(h.Leases)], 0)
			ttls = ttls[len(h.Leases):]
		}
	}
	return renewed, nil
}

// areUnchanged reports whether the client may read some keys, and they have the revisions that it expects.
func areUnchanged(view *state.View, access state.Access, keys []*heartbeatpb.Key) bool {
	txn := &pb.TxnRequest{Compare: make([]*pb.Compare, len(keys))}
	for i, k := range keys {
		if len(k.Key) == 0 || access.Read(k.Key, nil) != nil {
			return false
		}
		txn.Compare[i] = &pb.Compare{
			Key: k.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: k.ModRevision},
		}
	}
	r, err := view.Txn(txn)
	return err == nil && r.Succeeded
}
