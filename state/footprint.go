package state

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/state/internal/tree"
)

// Footprint estimates the resources of a request beyond its own size. Unlike Cost, it never decides
// the outcome of a command, so it is not part of the format.
type Footprint struct {
	Memory int64 // bytes
	Work   int64 // keys visited; each comparedBytes of compared values count as one

	// The response.
	Pairs int
	Bytes int64
}

const (
	responseCopies = 3   // of a pair in a response: as stored, decoded, and encoded
	pairOverhead   = 200 // bytes of a decoded pair
	deletionBytes  = 400 // of a deleted key until its revision is published
	keyCopies      = 3   // of its name in that time: in the event, and in a batch that grows by doubling
	leaseIDBytes   = 12  // of a lease in a list
	comparedBytes  = 512

	// fewPairs is how many single pairs a request may return without an estimate.
	fewPairs = 8
)

// SmallFootprint reports whether the footprint of a write is small in every state.
func SmallFootprint(request any) bool {
	switch q := request.(type) {
	case *pb.DeleteRangeRequest:
		return len(q.RangeEnd) == 0
	case *pb.TxnRequest:
		pairs := 0
		for _, branch := range [][]*pb.RequestOp{q.Success, q.Failure} {
			for _, op := range branch {
				if len(op.GetRequestDeleteRange().GetRangeEnd()) > 0 {
					return false
				}
				if op.GetRequestRange() != nil || op.GetRequestPut().GetPrevKv() {
					pairs++
				}
			}
		}
		return pairs <= fewPairs && PlainTxn(q)
	}
	return true
}

// Listing is a read of a directory of the v2 API.
type Listing struct {
	Path      string
	Recursive bool
}

// Footprint returns the footprint of a range, Listing, deletion, transaction or lease request whose
// response is built in memory. It stops counting above most. Of a transaction, the larger branch counts.
func (v *View) Footprint(request any, most Footprint) Footprint {
	e := estimate{keys: v.keys, most: most}
	switch q := request.(type) {
	case *pb.RangeRequest:
		e.read(q)
	case Listing:
		e.respond(tree.ListingSize(v.keys, q.Path, q.Recursive))
	case *pb.DeleteRangeRequest:
		e.delete(q)
	case *pb.TxnRequest:
		e.txn(q)
	case *pb.LeaseLeasesRequest:
		e.respond(v.LeaseCount(), int64(v.LeaseCount())*leaseIDBytes)
	case *pb.LeaseTimeToLiveRequest:
		for key := range v.LeaseKeys(LeaseID(q.ID)) {
			if e.respond(1, int64(len(key))); e.exceeded() {
				break
			}
		}
	case *pb.LeaseRevokeRequest:
		first, _ := v.leases.KeyFrom(LeaseID(q.ID), "")
		e.Memory = deletionMemory(v.LeaseKeyCount(LeaseID(q.ID)), len(first))
	}
	return e.Footprint
}

func deletionMemory(keys, keyBytes int) int64 {
	return int64(keys) * int64(deletionBytes+keyCopies*keyBytes)
}

// OverfillsLease reports whether a put or transaction attaches a key to a lease whose end takes more than
// some memory already. It assumes that the keys of a lease have similar lengths.
func (v *View) OverfillsLease(request any, memory int64) bool {
	switch q := request.(type) {
	case *pb.PutRequest:
		if q.GetLease() == 0 || deletionMemory(v.leases.Attached(), len(q.Key)) <= memory {
			return false
		}
		id := LeaseID(q.Lease)
		first, _ := v.leases.KeyFrom(id, "")
		return deletionMemory(v.LeaseKeyCount(id), min(len(first), len(q.Key))) > memory &&
			v.keys.Get(q.Key).Lease != q.Lease
	case *pb.TxnRequest:
		overfills := func(op *pb.RequestOp) bool {
			if nested := op.GetRequestTxn(); nested != nil {
				return v.OverfillsLease(nested, memory)
			}
			return v.OverfillsLease(op.GetRequestPut(), memory)
		}
		return v.leases.Attached() > 0 &&
			(slices.ContainsFunc(q.Success, overfills) || slices.ContainsFunc(q.Failure, overfills))
	}
	return false
}

// SortedBytes returns the size of the pairs that a range loads to sort them.
func (v *View) SortedBytes(q *pb.RangeRequest) int64 {
	if q.SortTarget != pb.RangeRequest_VALUE || v.Check(q.Revision) != nil {
		return 0
	}
	return v.keys.Extent(q).SortedBytes
}

// KeyCount returns the number of keys in a span.
func (v *View) KeyCount(s Span) int { return v.keys.Count(s) }

type estimate struct {
	Footprint
	most Footprint
	keys Keys
	puts []*pb.PutRequest // earlier in the transaction: later ranges return their values
}

func (e *estimate) exceeded() bool { return e.Memory > e.most.Memory || e.Work > e.most.Work }

func (e *estimate) respond(pairs int, bytes int64) {
	e.Memory += int64(pairs)*pairOverhead + responseCopies*bytes
	e.Pairs, e.Bytes = e.Pairs+pairs, e.Bytes+bytes
}

func (e *estimate) read(q *pb.RangeRequest) {
	if e.exceeded() || e.keys.Check(q.Revision) != nil {
		return
	}
	x := e.keys.Extent(q)
	e.Work += int64(x.Visited) + x.SortedBytes/comparedBytes
	e.Memory += x.SortedBytes
	e.respond(x.Pairs, x.Bytes)
	if q.CountOnly {
		return
	}
	for _, p := range e.puts {
		if (Span{Key: q.Key, End: q.RangeEnd}).Contains(p.Key) {
			e.respond(1, int64(len(p.Key)+len(p.Value)))
		}
	}
}

func (e *estimate) delete(q *pb.DeleteRangeRequest) {
	e.Memory += deletionMemory(e.keys.Count(Span{Key: q.Key, End: q.RangeEnd}), 0)
	if !e.exceeded() {
		e.Memory += keyCopies * e.keys.KeyBytes(Span{Key: q.Key, End: q.RangeEnd})
	}
	if q.PrevKv {
		e.read(&pb.RangeRequest{Key: q.Key, RangeEnd: q.RangeEnd})
	}
}

func (e *estimate) txn(q *pb.TxnRequest) {
	for _, c := range q.GetCompare() {
		if e.exceeded() {
			return
		}
		x := e.keys.Extent(&pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd})
		if e.Work += int64(x.Visited); c.Target == pb.Compare_VALUE {
			e.Work += x.Bytes / comparedBytes
		}
	}
	before, puts := e.Footprint, slices.Clip(e.puts)
	e.branch(q.GetSuccess())
	success, successPuts := e.Footprint, e.puts
	if e.exceeded() {
		return
	}
	e.Footprint, e.puts = before, puts
	e.branch(q.GetFailure())
	e.Memory, e.Work = max(e.Memory, success.Memory), max(e.Work, success.Work)
	e.Pairs, e.Bytes = max(e.Pairs, success.Pairs), max(e.Bytes, success.Bytes)
	e.puts = append(successPuts, e.puts[len(puts):]...)
}

func (e *estimate) branch(ops []*pb.RequestOp) {
	for _, op := range ops {
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			e.read(op.RequestRange)
		case *pb.RequestOp_RequestDeleteRange:
			e.delete(op.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			e.txn(op.RequestTxn)
		case *pb.RequestOp_RequestPut:
			if op.RequestPut.GetPrevKv() {
				e.read(&pb.RangeRequest{Key: op.RequestPut.Key})
			}
			e.puts = append(e.puts, op.RequestPut)
		}
	}
}
