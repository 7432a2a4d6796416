// Package namespace adds a prefix to all keys in requests and removes it from
// responses, so that clients see the namespace as if it were the whole store.
// It changes messages in place and does no I/O.
//
//	N1: a request never reads or changes a key outside the namespace.
//	N2: a response never contains such a key.
//
// Leases, members, users and roles belong to the whole cluster. The permissions
// of a role contain keys and are rewritten.
package namespace

import (
	"bytes"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// Prefix is the common prefix of a namespace's keys. The empty prefix changes
// nothing.
type Prefix string

// SnapshotRefused is the error for a snapshot, which contains the keys of the
// whole store.
var SnapshotRefused = &fault.Fault{Code: fault.PermissionDenied, Text: "kvorum: a snapshot contains the keys of all namespaces: request it from a member"}

// RevokeRefused is the error for revoking a lease that has keys outside the
// namespace.
var RevokeRefused = &fault.Fault{Code: fault.PermissionDenied, Text: "kvorum: this lease has keys outside the namespace, which would be deleted: revoke it at a member"}

// In adds the prefix to a key or an interval of keys.
func (p Prefix) In(key, end []byte) (inKey, inEnd []byte) {
	return p.in(key), p.inEnd(end)
}

func (p Prefix) in(key []byte) []byte {
	return append(append(make([]byte, 0, len(p)+len(key)), p...), key...)
}

// fromKey is the end of an interval without an upper bound.
var fromKey = []byte{0}

func (p Prefix) inEnd(end []byte) []byte {
	switch {
	case len(end) == 0:
		return end
	case bytes.Equal(end, fromKey):
		return p.end()
	}
	return p.in(end)
}

// end returns the first key after the namespace, or fromKey if there is none.
func (p Prefix) end() []byte {
	end := []byte(p)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i] < 0xff {
			end[i]++
			return end[:i+1]
		}
	}
	return fromKey
}

// Out removes the prefix from a key. It returns false for a key outside the
// namespace.
func (p Prefix) Out(key []byte) (_ []byte, ok bool) { return bytes.CutPrefix(key, []byte(p)) }

// Touches reports whether Request or Response may change or refuse this type of message.
func Touches(request proto.Message) bool {
	switch request.(type) {
	case *pb.RangeRequest, *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.WatchRequest,
		*pb.LeaseTimeToLiveRequest, *pb.SnapshotRequest,
		*pb.AuthRoleGrantPermissionRequest, *pb.AuthRoleRevokePermissionRequest, *pb.AuthRoleGetRequest,
		*lockpb.LockRequest, *lockpb.UnlockRequest, *heartbeatpb.Request,
		*queuepb.PutRequest, *queuepb.ClaimRequest, *queuepb.TakeRequest, *queuepb.RenewRequest, *queuepb.ReleaseRequest,
		*electionpb.CampaignRequest, *electionpb.ProclaimRequest, *electionpb.LeaderRequest, *electionpb.ResignRequest:
		return true
	}
	return false
}

// Request adds the prefix to the keys of a request, or refuses it.
func (p Prefix) Request(m proto.Message) error {
	if p == "" {
		return nil
	}
	switch r := m.(type) {
	case *pb.RangeRequest:
		return p.span(&r.Key, &r.RangeEnd)
	case *pb.PutRequest:
		return p.span(&r.Key, nil)
	case *pb.DeleteRangeRequest:
		return p.span(&r.Key, &r.RangeEnd)
	case *pb.TxnRequest:
		return p.txn(r, txnDepthMax)
	case *pb.SnapshotRequest:
		return SnapshotRefused
	case *pb.AuthRoleGrantPermissionRequest:
		if perm := r.Perm; perm != nil {
			perm.Key, perm.RangeEnd = p.In(perm.Key, perm.RangeEnd)
		}
	case *pb.AuthRoleRevokePermissionRequest:
		r.Key, r.RangeEnd = p.In(r.Key, r.RangeEnd)
	case *heartbeatpb.Request:
		for _, h := range r.Holdings {
			for _, k := range h.Keys {
				k.Key = p.in(k.Key)
			}
		}
	case *queuepb.PutRequest:
		r.Namespace = p.in(r.Namespace)
	case *queuepb.ClaimRequest:
		r.Namespace = p.in(r.Namespace)
	case *queuepb.TakeRequest:
		r.Namespace = p.in(r.Namespace)
	case *queuepb.RenewRequest:
		r.Namespace = p.in(r.Namespace)
	case *queuepb.ReleaseRequest:
		r.Namespace = p.in(r.Namespace)
	case *lockpb.LockRequest:
		r.Name = p.in(r.Name)
	case *lockpb.UnlockRequest:
		r.Key = p.in(r.Key)
	case *electionpb.CampaignRequest:
		r.Name = p.in(r.Name)
	case *electionpb.LeaderRequest:
		r.Name = p.in(r.Name)
	case *electionpb.ProclaimRequest:
		p.inLeader(r.Leader)
	case *electionpb.ResignRequest:
		p.inLeader(r.Leader)
	}
	return nil
}

// span rewrites a key or an interval. An empty key is refused as by a member,
// since it would not be empty with the prefix.
func (p Prefix) span(key, end *[]byte) error {
	if len(*key) == 0 {
		return fault.EmptyKey
	}
	*key = p.in(*key)
	if end != nil {
		*end = p.inEnd(*end)
	}
	return nil
}

// Watch rewrites the interval of a watcher. An empty key means the smallest
// key.
func (p Prefix) Watch(r *pb.WatchCreateRequest) {
	if p == "" {
		return
	}
	if len(r.Key) == 0 {
		r.Key = []byte{0}
	}
	r.Key, r.RangeEnd = p.In(r.Key, r.RangeEnd)
}

// txnDepthMax is deeper than protobuf decodes.
const txnDepthMax = 10_000

func (p Prefix) txn(r *pb.TxnRequest, depth int) error {
	if depth == 0 {
		return fault.Malformed
	}
	for _, c := range r.Compare {
		if c == nil {
			continue
		}
		if err := p.span(&c.Key, &c.RangeEnd); err != nil {
			return err
		}
	}
	for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
		for _, op := range branch {
			if err := p.op(op, depth); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p Prefix) op(op *pb.RequestOp, depth int) error {
	if r := op.GetRequestRange(); r != nil {
		return p.span(&r.Key, &r.RangeEnd)
	}
	if r := op.GetRequestPut(); r != nil {
		return p.span(&r.Key, nil)
	}
	if r := op.GetRequestDeleteRange(); r != nil {
		return p.span(&r.Key, &r.RangeEnd)
	}
	if r := op.GetRequestTxn(); r != nil {
		return p.txn(r, depth-1)
	}
	return nil
}

func (p Prefix) inLeader(l *electionpb.LeaderKey) {
	if l != nil {
		l.Name, l.Key = p.in(l.Name), p.in(l.Key)
	}
}

// Response removes the prefix from the keys of a response.
func (p Prefix) Response(m proto.Message) {
	if p == "" {
		return
	}
	switch r := m.(type) {
	case *pb.RangeResponse:
		p.outPairs(r.Kvs)
	case *pb.RangeStreamResponse:
		p.outPairs(r.GetRangeResponse().GetKvs())
	case *pb.PutResponse:
		p.outPair(r.PrevKv)
	case *pb.DeleteRangeResponse:
		p.outPairs(r.PrevKvs)
	case *pb.TxnResponse:
		p.outTxn(r)
	case *pb.LeaseTimeToLiveResponse:
		keys := r.Keys[:0]
		for _, key := range r.Keys {
			if key, ok := p.Out(key); ok {
				keys = append(keys, key)
			}
		}
		r.Keys = keys
	case *pb.AuthRoleGetResponse:
		p.outPermissions(r)
	case *lockpb.LockResponse:
		p.outKey(&r.Key)
	case *electionpb.CampaignResponse:
		if l := r.Leader; l != nil {
			p.outKey(&l.Name)
			p.outKey(&l.Key)
		}
	case *electionpb.LeaderResponse:
		p.outPair(r.Kv)
	}
}

func (p Prefix) outKey(key *[]byte) {
	if out, ok := p.Out(*key); ok {
		*key = out
	}
}

func (p Prefix) outPair(kv *mvccpb.KeyValue) {
	if kv != nil {
		p.outKey(&kv.Key)
	}
}

func (p Prefix) outPairs(kvs []*mvccpb.KeyValue) {
	for _, kv := range kvs {
		p.outPair(kv)
	}
}

func (p Prefix) outTxn(r *pb.TxnResponse) {
	for _, op := range r.GetResponses() {
		p.outPairs(op.GetResponseRange().GetKvs())
		p.outPair(op.GetResponsePut().GetPrevKv())
		p.outPairs(op.GetResponseDeleteRange().GetPrevKvs())
		p.outTxn(op.GetResponseTxn())
	}
}

// Clip narrows the permissions that extend beyond the namespace to their part within it. Response would omit them.
func (p Prefix) Clip(permissions []*authpb.Permission) {
	first, last := []byte(p), p.end()
	isBefore := func(key, end []byte) bool { return bytes.Equal(end, fromKey) || bytes.Compare(key, end) < 0 }
	for _, perm := range permissions {
		if len(perm.RangeEnd) == 0 || !isBefore(first, perm.RangeEnd) || !isBefore(perm.Key, last) {
			continue
		}
		if bytes.Compare(perm.Key, first) < 0 {
			perm.Key = first
		}
		if !bytes.Equal(last, fromKey) && isBefore(last, perm.RangeEnd) {
			perm.RangeEnd = last
		}
	}
}

// outPermissions keeps the permissions within the namespace.
func (p Prefix) outPermissions(r *pb.AuthRoleGetResponse) {
	var inside []*authpb.Permission
	for _, perm := range r.Perm {
		key, ok := p.Out(perm.Key)
		if !ok {
			continue
		}
		perm.Key = key
		if end, ok := p.Out(perm.RangeEnd); ok {
			perm.RangeEnd = end
		} else if bytes.Equal(perm.RangeEnd, p.end()) {
			perm.RangeEnd = fromKey
		} else if len(perm.RangeEnd) > 0 {
			continue
		}
		inside = append(inside, perm)
	}
	r.Perm = inside
}

// Events removes the prefix from the keys of events.
func (p Prefix) Events(events []*mvccpb.Event) {
	if p == "" {
		return
	}
	for _, e := range events {
		p.outPair(e.Kv)
		p.outPair(e.PrevKv)
	}
}
