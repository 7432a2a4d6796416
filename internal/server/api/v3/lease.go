package v3

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/wire"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

type lease struct {
	pb.UnimplementedLeaseServer
	*server
}

// LeaseGrant chooses a random ID, since clients derive the names of keys from it, and
// a TTL that is long enough for the leader's clock.
func (s lease) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if err := state.CheckLeaseGrant(r); err != nil {
		return nil, err
	}
	grant := &pb.LeaseGrantRequest{ID: r.ID, TTL: max(r.TTL, s.options.LeaseSecondsMin)}
	for grant.ID == 0 {
		grant.ID = rand.Int64()
	}
	return proposeOnce[*pb.LeaseGrantResponse](ctx, s.server, state.LeaseGrant, grant, r)
}

// fewLeaseKeys is the number of keys up to which the reader of a connection checks the permissions for a revocation.
const fewLeaseKeys = 128

// handleLeaseRevoke serves revocations like puts, without a goroutine for each, since one ends every lock.
func (s *server) handleLeaseRevoke(r Registrar, calls *gate.Calls) {
	handle(s, r, calls, method[*pb.LeaseRevokeRequest]{
		service: pb.Lease_ServiceDesc.ServiceName, name: "LeaseRevoke", kind: state.LeaseRevoke,
		decode: func(in []byte, r *pb.LeaseRevokeRequest) bool { return wire.Decode(in, r) },
		check:  func(*pb.LeaseRevokeRequest) error { return nil },
		needs: func(r *pb.LeaseRevokeRequest) (needs, bool) {
			return commit, s.backend.View().LeaseKeyCount(state.LeaseID(r.ID)) > fewLeaseKeys
		},
	})
}

// keepAlivesMax is how many leases of one stream are renewed together.
const keepAlivesMax = 1000

type keepAliveStream = grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]

// LeaseKeepAlive renews all leases together whose requests have arrived during the
// last renewal: many clients keep all their leases alive on one stream. Responses
// have the order of the requests.
func (s lease) LeaseKeepAlive(stream keepAliveStream) error {
	defer interruptWithoutLeader(stream.Context())()
	var received rpc.Messages
	var ids []state.LeaseID
	for {
		if err := stream.RecvMsg(&received); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		began := time.Now()
		ids = ids[:0]
		for b := range received.All() {
			var r pb.LeaseKeepAliveRequest
			if !wire.KeepAlive(b, &r) {
				return malformed(b, &r)
			}
			ids = append(ids, state.LeaseID(r.ID))
		}
		err := s.gate.Auth.Allow(stream.Context(), func(a state.Access) error {
			for _, id := range ids {
				if err := a.WriteLease(id); err != nil {
					return err
				}
			}
			return nil
		})
		if err == nil && s.backend.View().Following() {
			s.gate.Auth.CatchUp(stream.Context()) // it may have been promoted
			if view := s.backend.View(); view.Following() {
				err = view.ReadOnly() // only the followed cluster can renew its leases
			}
		}
		if err == nil {
			err = s.keepAllAlive(stream, ids)
		}
		s.gate.Audit.RecordRenewals(stream.Context(), began, ids, err)
		if err != nil {
			return err
		}
	}
}

// interruptWithoutLeader ends a wait in RecvMsg when the gate cancels a stream that requires a leader.
func interruptWithoutLeader(ctx context.Context) (stop func() bool) {
	call, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ InterruptReceive(error) })
	return context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); ok && cause == fault.NoLeader {
			call.InterruptReceive(gate.StatusOf(cause))
		}
	})
}

func (s lease) keepAllAlive(stream keepAliveStream, ids []state.LeaseID) error {
	for some := range slices.Chunk(ids, keepAlivesMax) {
		if err := s.keepAlive(stream, some); err != nil {
			return err
		}
	}
	return nil
}

func (s lease) keepAlive(stream keepAliveStream, ids []state.LeaseID) error {
	if err := s.gate.Admission.EnterRenewal(stream.Context()); err != nil {
		return err
	}
	// Read before the renewal: a later revision may be newer than the lease's end.
	revision := s.backend.View().Revision
	ctx := stream.Context()
	if !gate.MovesOn(ctx) {
		ctx = memberinfo.WithPatience(ctx)
	}
	ttls, err := s.limited(ctx, ids, s.backend.Renew)
	if err != nil {
		return err
	}
	var responses rpc.Messages
	response := pb.LeaseKeepAliveResponse{Header: s.header(revision)}
	for i, id := range ids {
		response.ID, response.TTL = int64(id), ttls[i]
		responses.Add(func(out []byte) []byte { return wire.AppendKeepAlive(out, &response) })
	}
	return stream.SendMsg(&responses)
}

// limited calls the leader within the time limit of requests.
func (s lease) limited(ctx context.Context, ids []state.LeaseID, call func(context.Context, []state.LeaseID) ([]int64, error)) ([]int64, error) {
	ctx, cancel := s.gate.Limited(ctx)
	defer cancel()
	return call(ctx, ids)
}

// LeaseTimeToLive gets the remaining time from the leader, and the rest from this
// member's state.
func (s lease) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	id := state.LeaseID(r.ID)
	left, err := s.limited(ctx, []state.LeaseID{id}, s.backend.Remaining)
	if err != nil {
		return nil, err
	}
	view, err := s.viewIf(ctx, func(a state.Access) error {
		if r.Keys {
			return a.ReadLease(id)
		}
		return a.User()
	})
	if err != nil {
		return nil, err
	}
	resp := &pb.LeaseTimeToLiveResponse{Header: s.header(view.Revision), ID: r.ID, TTL: -1}
	l, ok := view.Lease(id)
	if !ok || left[0] < 0 {
		return resp, nil
	}
	resp.TTL, resp.GrantedTTL = left[0], l.Granted
	if view.Following() {
		resp.TTL = l.Granted // only the followed cluster knows the remaining time
	}
	if r.Keys {
		done, err := s.startList(ctx, view, r, view.LeaseKeyCount(id))
		if err != nil {
			return nil, err
		}
		defer done()
		resp.Keys = slices.Grow(resp.Keys, view.LeaseKeyCount(id))
		for key := range view.LeaseKeys(id) {
			resp.Keys = append(resp.Keys, []byte(key))
		}
	}
	return resp, nil
}

// startList waits for the window and the memory of a request that lists n leases or keys.
func (s lease) startList(ctx context.Context, view *state.View, request any, n int) (done func(), err error) {
	end, err := s.gate.Reads.StartRead(ctx, n > state.LargeKeys)
	if err != nil {
		return nil, err
	}
	release, err := s.gate.Memory.Reserve(ctx, view, request)
	if err != nil {
		end()
		return nil, err
	}
	return func() { release(); end() }, nil
}

// LeaseLeases responds from this member's state.
func (s lease) LeaseLeases(ctx context.Context, r *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	view := s.backend.View()
	access, err := s.gate.Auth.Access(ctx, view)
	if err != nil {
		return nil, err
	}
	done, err := s.startList(ctx, view, r, view.LeaseCount())
	if err != nil {
		return nil, err
	}
	defer done()
	var ids []state.LeaseID
	for l := range view.Leases() {
		if err := access.ReadLease(l.ID); err != nil {
			return nil, err // one unreadable lease fails the whole request, as in etcd
		}
		ids = append(ids, l.ID)
	}
	s.backend.SortByEnd(ids)
	resp := &pb.LeaseLeasesResponse{Header: s.header(view.Revision), Leases: make([]*pb.LeaseStatus, len(ids))}
	for i, id := range ids {
		resp.Leases[i] = &pb.LeaseStatus{ID: int64(id)}
	}
	return resp, nil
}
