package model

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// leaseSecondsMin is the shortest TTL with the default election timeout.
const leaseSecondsMin = 2

// Refusals are the errors that the model can yield. Any other error leaves the outcome of a request unknown.
var Refusals = []*fault.Fault{
	fault.KeyNotFound, fault.ValueProvided, fault.LeaseProvided, fault.DuplicateKey, fault.Compacted, fault.FutureRevision,
	fault.LeaseNotFound, fault.LeaseExists, fault.PermissionRefused,
}

// keys is the content of the store at one revision.
type keys map[string]*mvccpb.KeyValue

func inRange(name, key, end []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(name, key)
	}
	return bytes.Compare(name, key) >= 0 && (string(end) == "\x00" || bytes.Compare(name, end) < 0)
}

// where returns the pairs for which a condition holds, in the order of their keys.
func (k keys) where(holds func(*mvccpb.KeyValue) bool) (found []*mvccpb.KeyValue) {
	for _, kv := range k {
		if holds(kv) {
			found = append(found, kv)
		}
	}
	slices.SortFunc(found, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	return found
}

func (k keys) within(key, end []byte) []*mvccpb.KeyValue {
	return k.where(func(kv *mvccpb.KeyValue) bool { return inRange(kv.Key, key, end) })
}

func (k keys) attached(lease int64) []*mvccpb.KeyValue {
	return k.where(func(kv *mvccpb.KeyValue) bool { return lease != 0 && kv.Lease == lease })
}

// with returns a copy to which events are applied.
func (k keys) with(events ...*mvccpb.Event) keys {
	next := make(keys, len(k))
	maps.Copy(next, k)
	for _, e := range events {
		if e.Type == mvccpb.Event_DELETE {
			delete(next, string(e.Kv.Key))
		} else {
			next[string(e.Kv.Key)] = e.Kv
		}
	}
	return next
}

// A change is a revision that has changed keys of the model.
type change struct {
	revision int64
	events   []*mvccpb.Event // without previous pairs
	after    keys
}

// A store is all changes, oldest first.
type store []change

// since returns the changes from a revision on.
func (s store) since(revision int64) store {
	return s[sort.Search(len(s), func(i int) bool { return s[i].revision >= revision }):]
}

func (s store) at(revision int64) keys {
	if n := len(s) - len(s.since(revision+1)); n > 0 {
		return s[n-1].after
	}
	return nil
}

func (s store) events(revision int64) []*mvccpb.Event {
	if later := s.since(revision); len(later) > 0 && later[0].revision == revision {
		return later[0].events
	}
	return nil
}

// conditions are what the outcome of a request depends on, besides the keys.
type conditions struct {
	access    Access
	revision  int64
	compacted int64
	leaseTTL  int64 // the granted TTL of the request's lease; 0: it does not exist
}

// An Outcome is the effect of a request. The headers of its response have only a revision.
type Outcome struct {
	Response proto.Message // nil after a refusal
	Refusal  *fault.Fault
	Events   []*mvccpb.Event
}

// An execution is a request in progress.
type execution struct {
	conditions
	store       store
	before, now keys
	events      []*mvccpb.Event
}

// execute returns the outcome of a request, which may name only one lease. It does not change the store.
func (s store) execute(request proto.Message, c conditions) Outcome {
	x := &execution{conditions: c, store: s, before: s.at(c.revision)}
	x.now = x.before
	refusal := validate(request)
	if refusal == nil && !c.access.permits(request, x.before) {
		refusal = fault.PermissionRefused
	}
	if refusal == nil {
		refusal = x.refuse(request)
	}
	if refusal != nil {
		return Outcome{Refusal: refusal}
	}
	response := x.do(request)
	if txn, ok := response.(*pb.TxnResponse); ok {
		txn.Header = x.header() // those of nested transactions are empty
	}
	return Outcome{Response: response, Events: x.events}
}

// requestOf returns the request within an operation of a transaction.
func requestOf(op *pb.RequestOp) proto.Message {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestRange:
		return op.RequestRange
	case *pb.RequestOp_RequestPut:
		return op.RequestPut
	case *pb.RequestOp_RequestDeleteRange:
		return op.RequestDeleteRange
	}
	return op.GetRequestTxn()
}

// parts returns a request and all requests within it, from both branches.
func parts(request proto.Message) []proto.Message {
	all := []proto.Message{request}
	if txn, ok := request.(*pb.TxnRequest); ok {
		for _, op := range slices.Concat(txn.Success, txn.Failure) {
			all = append(all, parts(requestOf(op))...)
		}
	}
	return all
}

// validate returns the refusal of a request that is invalid in any state.
func validate(request proto.Message) *fault.Fault {
	var refusal *fault.Fault
	for _, part := range parts(request) {
		switch q := part.(type) {
		case *pb.PutRequest:
			if q.IgnoreValue && len(q.Value) > 0 {
				return fault.ValueProvided
			} else if q.IgnoreLease && q.Lease != 0 {
				return fault.LeaseProvided
			}
		case *pb.TxnRequest:
			if writesTwice(q.Success) || writesTwice(q.Failure) {
				refusal = fault.DuplicateKey
			}
		}
	}
	return refusal
}

// writesTwice reports whether one operation of a branch may put a key that another may put or delete.
func writesTwice(branch []*pb.RequestOp) bool {
	for i, op := range branch {
		for _, part := range parts(requestOf(op)) {
			put, ok := part.(*pb.PutRequest)
			for j, other := range branch {
				if ok && i != j && mayWrite(requestOf(other), put.Key) {
					return true
				}
			}
		}
	}
	return false
}

func mayWrite(request proto.Message, key []byte) bool {
	return slices.ContainsFunc(parts(request), func(part proto.Message) bool {
		switch q := part.(type) {
		case *pb.PutRequest:
			return bytes.Equal(q.Key, key)
		case *pb.DeleteRangeRequest:
			return inRange(key, q.Key, q.RangeEnd)
		}
		return false
	})
}

// refuse returns the refusal of a request that the state before it does not allow.
func (x *execution) refuse(request proto.Message) *fault.Fault {
	lacks := func(lease int64) bool { return x.leaseTTL == 0 && len(x.before.attached(lease)) == 0 }
	switch q := request.(type) {
	case *pb.RangeRequest:
		if q.Revision > x.revision {
			return fault.FutureRevision
		} else if q.Revision > 0 && q.Revision < x.compacted {
			return fault.Compacted
		}
	case *pb.PutRequest:
		if q.Lease != 0 && lacks(q.Lease) {
			return fault.LeaseNotFound
		} else if (q.IgnoreValue || q.IgnoreLease) && x.before[string(q.Key)] == nil {
			return fault.KeyNotFound
		}
	case *pb.TxnRequest:
		_, ops := x.branch(q)
		for _, op := range ops {
			if refusal := x.refuse(requestOf(op)); refusal != nil {
				return refusal
			}
		}
	case *pb.CompactionRequest:
		if q.Revision <= x.compacted {
			return fault.Compacted
		} else if q.Revision > x.revision {
			return fault.FutureRevision
		}
	case *pb.LeaseGrantRequest:
		if q.ID != 0 && !lacks(q.ID) {
			return fault.LeaseExists
		}
	case *pb.LeaseRevokeRequest:
		if lacks(q.ID) {
			return fault.LeaseNotFound
		}
	}
	return nil
}

// header returns the revision that includes the changes so far.
func (x *execution) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{Revision: x.revision + int64(min(1, len(x.events)))}
}

// do executes a request that was not refused. It leaves out what the server chooses: the ID of a new lease, and the
// remaining time of a lease.
func (x *execution) do(request proto.Message) proto.Message {
	switch q := request.(type) {
	case *pb.RangeRequest:
		return x.read(q)
	case *pb.PutRequest:
		return x.put(q)
	case *pb.DeleteRangeRequest:
		gone := x.now.within(q.Key, q.RangeEnd)
		x.remove(gone)
		r := &pb.DeleteRangeResponse{Header: x.header(), Deleted: int64(len(gone))}
		if q.PrevKv {
			r.PrevKvs = gone
		}
		return r
	case *pb.TxnRequest:
		return x.txn(q)
	case *pb.CompactionRequest:
		return &pb.CompactionResponse{Header: x.header()}
	case *pb.LeaseGrantRequest:
		return &pb.LeaseGrantResponse{Header: x.header(), ID: q.ID, TTL: max(q.TTL, leaseSecondsMin)}
	case *pb.LeaseRevokeRequest:
		x.remove(x.now.attached(q.ID))
		return &pb.LeaseRevokeResponse{Header: x.header()}
	case *pb.LeaseKeepAliveRequest:
		return &pb.LeaseKeepAliveResponse{ID: q.ID, TTL: x.leaseTTL}
	case *pb.LeaseTimeToLiveRequest:
		r := &pb.LeaseTimeToLiveResponse{Header: x.header(), ID: q.ID, GrantedTTL: x.leaseTTL}
		if x.leaseTTL == 0 {
			r.TTL = -1
		} else if q.Keys {
			for _, kv := range x.now.attached(q.ID) {
				r.Keys = append(r.Keys, kv.Key)
			}
		}
		return r
	}
	panic(fmt.Sprintf("the model does not support %T", request))
}

func (x *execution) read(q *pb.RangeRequest) *pb.RangeResponse {
	source := x.now
	if q.Revision > 0 {
		source = x.store.at(q.Revision)
	}
	all := source.within(q.Key, q.RangeEnd)
	r := &pb.RangeResponse{Header: x.header(), Count: int64(len(all))}
	if q.CountOnly {
		return r
	}
	outside := func(n, least, most int64) bool { return n < least || most != 0 && n > most }
	all = slices.DeleteFunc(all, func(kv *mvccpb.KeyValue) bool {
		return outside(kv.ModRevision, q.MinModRevision, q.MaxModRevision) || outside(kv.CreateRevision, q.MinCreateRevision, q.MaxCreateRevision)
	})
	slices.SortStableFunc(all, func(a, b *mvccpb.KeyValue) int {
		if q.SortOrder == pb.RangeRequest_DESCEND {
			a, b = b, a
		}
		switch q.SortTarget {
		case pb.RangeRequest_VERSION:
			return cmp.Compare(a.Version, b.Version)
		case pb.RangeRequest_CREATE:
			return cmp.Compare(a.CreateRevision, b.CreateRevision)
		case pb.RangeRequest_MOD:
			return cmp.Compare(a.ModRevision, b.ModRevision)
		case pb.RangeRequest_VALUE:
			return bytes.Compare(a.Value, b.Value)
		}
		return bytes.Compare(a.Key, b.Key)
	})
	if r.More = q.Limit > 0 && int64(len(all)) > q.Limit; r.More {
		all = all[:q.Limit]
	}
	for _, kv := range all {
		if q.KeysOnly {
			kv = proto.CloneOf(kv)
			kv.Value = nil
		}
		r.Kvs = append(r.Kvs, kv)
	}
	return r
}

func (x *execution) put(q *pb.PutRequest) *pb.PutResponse {
	old := x.now[string(q.Key)]
	kv := &mvccpb.KeyValue{
		Key: q.Key, Value: q.Value, Lease: q.Lease,
		CreateRevision: cmp.Or(old.GetCreateRevision(), x.revision+1), ModRevision: x.revision + 1, Version: old.GetVersion() + 1,
	}
	if q.IgnoreValue {
		kv.Value = old.Value
	}
	if q.IgnoreLease {
		kv.Lease = old.Lease
	}
	x.emit(&mvccpb.Event{Kv: kv})
	if !q.PrevKv {
		old = nil
	}
	return &pb.PutResponse{Header: x.header(), PrevKv: old}
}

func (x *execution) remove(pairs []*mvccpb.KeyValue) {
	for _, kv := range pairs {
		x.emit(&mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{Key: kv.Key, ModRevision: x.revision + 1}})
	}
}

func (x *execution) emit(e *mvccpb.Event) { x.events, x.now = append(x.events, e), x.now.with(e) }

// branch returns the operations that a transaction executes. Even nested comparisons see the state before the request.
func (x *execution) branch(q *pb.TxnRequest) (succeeded bool, _ []*pb.RequestOp) {
	for _, c := range q.Compare {
		pairs := x.before.within(c.Key, c.RangeEnd)
		if len(pairs) == 0 {
			pairs = append(pairs, nil)
		}
		if slices.ContainsFunc(pairs, func(kv *mvccpb.KeyValue) bool { return !holds(c, kv) }) {
			return false, q.Failure
		}
	}
	return true, q.Success
}

// holds evaluates a comparison for a pair, which is nil if the key does not exist.
func holds(c *pb.Compare, kv *mvccpb.KeyValue) bool {
	var order int
	switch c.Target {
	case pb.Compare_VERSION:
		order = cmp.Compare(kv.GetVersion(), c.GetVersion())
	case pb.Compare_CREATE:
		order = cmp.Compare(kv.GetCreateRevision(), c.GetCreateRevision())
	case pb.Compare_MOD:
		order = cmp.Compare(kv.GetModRevision(), c.GetModRevision())
	case pb.Compare_LEASE:
		order = cmp.Compare(kv.GetLease(), c.GetLease())
	case pb.Compare_VALUE:
		if kv == nil {
			return false
		}
		order = bytes.Compare(kv.Value, c.GetValue())
	}
	switch c.Result {
	case pb.Compare_EQUAL:
		return order == 0
	case pb.Compare_NOT_EQUAL:
		return order != 0
	case pb.Compare_GREATER:
		return order > 0
	}
	return order < 0
}

func (x *execution) txn(q *pb.TxnRequest) *pb.TxnResponse {
	succeeded, ops := x.branch(q)
	r := &pb.TxnResponse{Header: new(pb.ResponseHeader), Succeeded: succeeded}
	for _, op := range ops {
		one := new(pb.ResponseOp)
		switch response := x.do(requestOf(op)).(type) {
		case *pb.RangeResponse:
			one.Response = &pb.ResponseOp_ResponseRange{ResponseRange: response}
		case *pb.PutResponse:
			one.Response = &pb.ResponseOp_ResponsePut{ResponsePut: response}
		case *pb.DeleteRangeResponse:
			one.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: response}
		case *pb.TxnResponse:
			one.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: response}
		}
		r.Responses = append(r.Responses, one)
	}
	return r
}
