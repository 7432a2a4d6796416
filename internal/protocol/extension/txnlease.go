package extension

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
)

// This file extends the RPC Txn, so that a client gets a lease and attaches keys to it in one round trip.
//
// The client chooses the ID of the lease, and names it in a put that is the first operation of the success branch. It sends the
// TTL in TxnLeaseHeader. A member then proposes the grant and the transaction in one Raft entry. They remain two commands, so the lease
// is granted whichever branch runs, and members of all versions can apply them. The response has an additional field with the
// granted TTL, unless the lease already existed.
//
// A server may omit the grant: etcd ignores the header, and a member ignores it if it would reject the grant.
// The put then fails because its lease is not found, and the client sends the two requests one after the other.
//
// The grant travels with the transaction, and not the reverse, so that every proxy with a namespace sees the keys.

// leaseTTLField is a number that TxnResponse does not use.
const leaseTTLField = 1000

// WithTxnLease returns the context for a transaction that requests its lease.
func WithTxnLease(ctx context.Context, seconds int64) context.Context {
	return metadata.AppendToOutgoingContext(ctx, TxnLeaseHeader, strconv.FormatInt(seconds, 10))
}

// RequestedLease returns the grant that a transaction requests with a value of Header, or nil if either is unsuitable.
func RequestedLease(r *pb.TxnRequest, header string) *pb.LeaseGrantRequest {
	seconds, err := strconv.ParseInt(header, 10, 64)
	if err != nil || len(r.GetSuccess()) == 0 {
		return nil
	}
	id := r.Success[0].GetRequestPut().GetLease()
	if id == 0 {
		return nil
	}
	return &pb.LeaseGrantRequest{ID: id, TTL: seconds}
}

// AppendLeaseTTL adds the granted TTL to an encoded TxnResponse.
func AppendLeaseTTL(response []byte, seconds int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(response, leaseTTLField, protowire.VarintType), uint64(seconds))
}

// LeaseTTL returns the granted TTL in a response, in seconds, or 0 if it reports no grant.
func LeaseTTL(r *pb.TxnResponse) int64 {
	for b := r.ProtoReflect().GetUnknown(); len(b) > 0; {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if number == leaseTTLField && kind == protowire.VarintType {
			seconds, _ := protowire.ConsumeVarint(b[protowire.SizeTag(leaseTTLField):])
			return max(0, int64(seconds))
		}
		b = b[n:]
	}
	return 0
}

// retryAfter is how long a client remembers an omitted grant. The cluster may be upgraded meanwhile.
const retryAfter = 10 * time.Minute

// TxnLeaseSupport remembers that a cluster omits grants, so that its client does not waste a transaction for each lease. A nil Support
// remembers nothing. It is safe for concurrent use.
type TxnLeaseSupport struct{ omitted atomic.Pointer[time.Time] }

// Likely reports whether a transaction should request its lease.
func (s *TxnLeaseSupport) Likely() bool {
	if s == nil {
		return true
	}
	last := s.omitted.Load()
	return last == nil || time.Since(*last) > retryAfter
}

// Omitted records that a server has omitted a grant.
func (s *TxnLeaseSupport) Omitted() {
	if s != nil {
		s.omitted.Store(new(time.Now()))
	}
}
