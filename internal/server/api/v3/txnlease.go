package v3

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// requestedLease returns the valid grant that a call requests with its transaction, or nil. See package extension.
func (s *server) requestedLease(ctx context.Context, request any) *pb.LeaseGrantRequest {
	txn, ok := request.(*pb.TxnRequest)
	if !ok {
		return nil
	}
	header, ok := rpc.Header(ctx, extension.TxnLeaseHeader)
	if !ok {
		return nil
	}
	grant := extension.RequestedLease(txn, header)
	if grant == nil || state.CheckLeaseGrant(grant) != nil {
		return nil
	}
	grant.TTL = max(grant.TTL, s.options.LeaseSecondsMin)
	return grant
}

// respondWithLease is respond for a request that has a requestedLease.
func (m *method[M]) respondWithLease(
	ctx context.Context, grant *pb.LeaseGrantRequest, request any, in, out []byte,
) ([]byte, proto.Message, error) {
	outcome, seconds, err := m.gate.ProposeWithLease(ctx, grant, request.(*pb.TxnRequest), in)
	out, err = m.respondToWrite(&outcome, err, out)
	if err == nil && seconds > 0 {
		out = extension.AppendLeaseTTL(out, seconds)
	}
	return out, outcome.Response, err
}
