package gate

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// preludeIDSuffix derives the request ID of a prelude from that of its call. No header can contain it.
const preludeIDSuffix = "\x00prelude"

// leaseGrant is the method under which the grants of transactions are recorded.
var leaseGrant = &Method{name: pb.Lease_LeaseGrant_FullMethodName}

// ProposeWithLease is Writes.ProposeOnce for a transaction that requests its lease; see package extension. It returns the TTL too,
// or 0 if the lease was not granted.
func (g *Gate) ProposeWithLease(
	ctx context.Context, grant *pb.LeaseGrantRequest, txn *pb.TxnRequest, sent []byte,
) (_ state.Outcome, seconds int64, _ error) {
	p := &prelude{Write: g.Writes.newWrite(state.LeaseGrant, grant, sent), method: leaseGrant}
	w := g.Writes.newWrite(state.Txn, txn, sent)
	out, err := g.proposeAfter(ctx, &w, p)
	granted, _ := p.outcome.Response.(*pb.LeaseGrantResponse)
	return out, granted.GetTTL(), err
}
