package plan

import (
	"fmt"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/transport/responselimit"
)

// Step is one transaction of a plan.
type Step struct {
	Txn  *pb.TxnRequest
	Keys int // number of keys that Txn writes or deletes
}

// Limits bound a transaction.
type Limits struct{ Changes, Bytes int }

// Size returns an upper bound on the bytes that the change adds to a transaction.
func (c *Change) Size() int { return 2*len(c.Key) + len(c.Value) + 50 }

// Fit returns how many of the first changes fit in one transaction. It is at least one, unless there are none.
func (l Limits) Fit(changes []Change) (n int) {
	for size := 0; n < len(changes); n++ {
		if size += changes[n].Size(); n > 0 && (n >= l.Changes || size > l.Bytes) {
			break
		}
	}
	return n
}

// Steps yields the changes in as few transactions as the limits allow.
func (l Limits) Steps(changes []Change) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		for rest := changes; len(rest) > 0; {
			n := l.Fit(rest)
			if !yield(Step{Txn(rest[:n]), n}) {
				return
			}
			rest = rest[n:]
		}
	}
}

// Txn returns the transaction that makes changes if none of their keys has changed (PL1).
func Txn(changes []Change) *pb.TxnRequest {
	t := &pb.TxnRequest{Compare: make([]*pb.Compare, len(changes)), Success: make([]*pb.RequestOp, len(changes))}
	for i, c := range changes {
		key := []byte(c.Key)
		t.Compare[i] = &pb.Compare{
			Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: c.Revision},
		}
		if c.Delete {
			t.Success[i] = deleteOp(key, nil)
			continue
		}
		put := &pb.PutRequest{Key: key, Value: c.Value, Lease: c.Lease, IgnoreLease: c.KeepLease}
		t.Success[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	}
	return t
}

func deleteOp(key, end []byte) *pb.RequestOp {
	request := &pb.DeleteRangeRequest{Key: key, RangeEnd: end}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}}
}

// Largest returns the largest change, or the zero value if there is none.
func Largest(changes []Change) (largest Change) {
	for i := range changes {
		if changes[i].Size() > largest.Size() {
			largest = changes[i]
		}
	}
	return largest
}

// TooLarge returns the error for a change that does not fit in a request.
func TooLarge(c Change) error {
	return InvalidError(fmt.Sprintf("the key %.200q has %d bytes, which exceeds the size limit of a request",
		c.Key, len(c.Value)))
}

// ExceedsLimits reports whether a transaction was rejected because of its size, so that a part of it may succeed.
func ExceedsLimits(err error) bool {
	return kvstore.Is(err, rpctypes.ErrTooManyOps) || kvstore.Is(err, rpctypes.ErrRequestTooLarge) ||
		kvstore.Is(err, fault.TxnTooCostly) || responselimit.MessageTooLarge(err)
}
