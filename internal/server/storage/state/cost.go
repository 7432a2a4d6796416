package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// The cost of a transaction is limited, because one goroutine applies all writes and a
// small transaction can visit the whole store. The limits are part of the format: all
// members must refuse the same transactions.
const (
	// TxnKeysMax is the number of keys that a transaction may visit. Each comparison
	// and each operation counts as one key, plus the keys in its range. Nested
	// transactions and both branches count.
	TxnKeysMax = 100_000

	// TxnBytesMax is the size of the stored pairs that a transaction may return or
	// write again.
	TxnBytesMax = 256 << 20
)

// LargeKeys is the number of visited keys above which a read is large.
const LargeKeys = mvcc.LargeKeys

// oldRangeKeys is added to the cost of a range at an older revision: the store may have
// to visit keys that were deleted since.
const oldRangeKeys = TxnKeysMax / 10

// PlainTxn reports whether a transaction is cheap in every state: it has few
// operations, each concerns one key, and none writes a stored value again.
func PlainTxn(q *pb.TxnRequest) bool {
	return plainTxn(q, func(*pb.RangeRequest) bool { return false })
}

// CheapTxn is PlainTxn for this state. It also accepts ranges with a few small keys, such as the one that a client reads
// when it enters a free lock.
func (v *View) CheapTxn(q *pb.TxnRequest) bool {
	const fewKeys, fewBytes = 8, 16 << 10
	return plainTxn(q, func(r *pb.RangeRequest) bool {
		return r.Revision == 0 && !v.keys.VisitsMore(r, fewKeys) && v.keys.Bytes(r) <= fewBytes
	})
}

// plainTxn is PlainTxn, but permits the ranges that are small.
func plainTxn(q *pb.TxnRequest, small func(*pb.RangeRequest) bool) bool {
	const few = 128
	if len(q.GetCompare())+len(q.GetSuccess())+len(q.GetFailure()) > few {
		return false
	}
	for _, c := range q.GetCompare() {
		if len(c.GetRangeEnd()) > 0 {
			return false
		}
	}
	for _, branch := range [][]*pb.RequestOp{q.GetSuccess(), q.GetFailure()} {
		for _, op := range branch {
			if r := op.GetRequestRange(); op.GetRequestTxn() != nil || (len(r.GetRangeEnd()) > 0 && !small(r)) ||
				op.GetRequestDeleteRange().GetPrevKv() || op.GetRequestPut().GetIgnoreValue() {
				return false
			}
		}
	}
	return true
}

// Cost is the work for a transaction that does not follow from its size.
type Cost struct {
	Keys     int // keys that it visits
	Rewrites int // puts that write a stored value again
}

// Large reports whether a transaction visits as many keys as a range that View.Large reports.
func (c Cost) Large() bool { return c.Keys > mvcc.LargeKeys }

// TxnCost returns the cost of a transaction in this state, or an error if that exceeds
// the limits. The cost of a plain transaction is zero.
func (v *View) TxnCost(q *pb.TxnRequest) (Cost, error) { return costOf(q, v.keys) }

func costOf(q *pb.TxnRequest, v mvcc.View) (Cost, error) {
	if PlainTxn(q) {
		return Cost{}, nil
	}
	b := budget{keys: TxnKeysMax, bytes: TxnBytesMax}
	if !b.txn(q, v) {
		return Cost{}, fault.TxnTooCostly
	}
	return Cost{Keys: TxnKeysMax - b.keys, Rewrites: b.rewrites}, nil
}

// budget is what remains of the limits while the cost is added up.
type budget struct {
	keys     int
	bytes    int64
	rewrites int
}

func (b *budget) spend(keys int, bytes int64) bool {
	b.keys, b.bytes = b.keys-keys, b.bytes-bytes
	return b.keys >= 0 && b.bytes >= 0
}

func (b *budget) txn(q *pb.TxnRequest, v mvcc.View) bool {
	for _, c := range q.GetCompare() {
		if !b.spend(1+v.Keys(&pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd}), 0) {
			return false
		}
	}
	for _, branch := range [][]*pb.RequestOp{q.GetSuccess(), q.GetFailure()} {
		for _, op := range branch {
			if !b.spend(1, 0) || !b.op(op, v) {
				return false
			}
		}
	}
	return true
}

func (b *budget) op(op *pb.RequestOp, v mvcc.View) bool {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestRange:
		return b.read(op.RequestRange, v)
	case *pb.RequestOp_RequestDeleteRange:
		// A deletion that does not return the pairs is free: each key was put by
		// an earlier command, and is deleted only once.
		d := op.RequestDeleteRange
		return !d.PrevKv || b.read(&pb.RangeRequest{Key: d.Key, RangeEnd: d.RangeEnd}, v)
	case *pb.RequestOp_RequestPut:
		p := op.RequestPut
		if p.IgnoreValue {
			b.rewrites++
		}
		return (!p.PrevKv && !p.IgnoreValue) || b.read(&pb.RangeRequest{Key: p.Key}, v)
	case *pb.RequestOp_RequestTxn:
		return b.txn(op.RequestTxn, v)
	}
	return true
}

func (b *budget) read(q *pb.RangeRequest, v mvcc.View) bool {
	if v.Check(q.Revision) != nil {
		return true // the range will be refused
	}
	if q.Revision > 0 && len(q.RangeEnd) > 0 && !b.spend(oldRangeKeys, 0) {
		return false
	}
	keys := v.Keys(q)
	if keys == 0 && len(q.RangeEnd) > 0 {
		return true // it has no bytes either
	}
	return b.spend(keys, 0) && b.spend(0, v.Bytes(q))
}

// VisitsMore reports whether a range visits more than n keys, without visiting them.
func (v *View) VisitsMore(q *pb.RangeRequest, n int) bool {
	return v.Check(q.Revision) == nil && v.keys.VisitsMore(q, n)
}
