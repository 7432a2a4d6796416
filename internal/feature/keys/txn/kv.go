// Package txn has the calls and parts of transactions that the recipes and routes share.
package txn

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Op is an operation of a transaction.
type Op = *pb.RequestOp

// Range returns the operation for a range request.
func Range(r *pb.RangeRequest) Op {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// Get reads one key.
func Get(key string) Op { return Range(&pb.RangeRequest{Key: []byte(key)}) }

// Prefix returns a request for all keys with a prefix.
func Prefix(prefix string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

// Put writes a key. Lease 0 means none.
func Put(key string, value []byte, lease int64) Op {
	put := &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

// Delete deletes one key.
func Delete(key string) Op {
	del := &pb.DeleteRangeRequest{Key: []byte(key)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}}
}

// If returns a transaction that executes ops if a comparison holds.
func If(c *pb.Compare, ops ...Op) *pb.TxnRequest {
	return &pb.TxnRequest{Compare: []*pb.Compare{c}, Success: ops}
}

// Nested returns the operation for a transaction within another one.
func Nested(t *pb.TxnRequest) Op {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: t}}
}

// Created compares the create revision of a key, which is 0 if the key does not exist.
func Created(key string, revision int64) *pb.Compare {
	return &pb.Compare{
		Key: []byte(key), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision},
	}
}

// Modified compares the revision of the last change of a key, which is 0 if the key does not exist.
func Modified(key string, revision int64) *pb.Compare {
	return &pb.Compare{
		Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision},
	}
}

// Equals compares the value of a key. It is false if the key does not exist.
func Equals(key, value string) *pb.Compare {
	return &pb.Compare{
		Key: []byte(key), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte(value)},
	}
}

// Read executes ranges at one revision, which it returns too. The read is linearizable.
func Read(ctx context.Context, s kvstore.Store, ranges ...Op) ([]*pb.RangeResponse, int64, error) {
	r, err := s.KV.Txn(ctx, &pb.TxnRequest{Success: ranges})
	if err != nil {
		return nil, 0, err
	}
	results := make([]*pb.RangeResponse, len(r.Responses))
	for i, response := range r.Responses {
		results[i] = response.GetResponseRange()
	}
	return results, r.Header.Revision, nil
}

// First returns the first pair of a response, or nil.
func First(r *pb.RangeResponse) *mvccpb.KeyValue {
	if len(r.GetKvs()) == 0 {
		return nil
	}
	return r.Kvs[0]
}

// Seconds rounds a duration up to whole seconds, the unit of leases.
func Seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

// RetryPause is the time that Await waits after its watch has failed.
const RetryPause = 100 * time.Millisecond

// quotaPause is the longest such time if the user is at its quota of watchers. That state lasts, and affects all of its waiting
// requests, so they read less often and not in step.
const quotaPause = time.Second

// awaitMax limits the time that Await trusts a watch. A watch stays silent if its member is cut off, or
// if the store was restored to an earlier revision.
const awaitMax = 5 * time.Second

// Await returns when a watch reports an event after a revision that satisfies wanted, or any event if
// wanted is nil. It is only a hint to read again: it also returns when ctx ends, when the watch fails
// or its revision is compacted, and after a few seconds.
func Await(
	ctx context.Context, s kvstore.Store, after int64, wanted func(*mvccpb.Event) bool, watches ...*pb.WatchCreateRequest,
) {
	AwaitResponse(ctx, s, after, func(r *pb.WatchResponse) bool {
		return slices.ContainsFunc(r.Events, func(e *mvccpb.Event) bool { return wanted == nil || wanted(e) })
	}, watches...)
}

// AwaitResponse is Await with a condition on each response that has events. A revision may be split into fragments.
func AwaitResponse(
	ctx context.Context, s kvstore.Store, after int64, wanted func(*pb.WatchResponse) bool, watches ...*pb.WatchCreateRequest,
) {
	ctx, cancel := context.WithTimeout(ctx, awaitMax)
	defer cancel()
	watching, endWatches := context.WithCancel(ctx)
	defer endWatches()
	stream, err := s.Watch.Watch(
		metadata.AppendToOutgoingContext(watching, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	for _, w := range watches {
		w.StartRevision, w.Fragment = after+1, true
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: w}})
		}
	}
	var r *pb.WatchResponse
	for err == nil {
		if r, err = stream.Recv(); r.GetCanceled() {
			break
		}
		if len(r.GetEvents()) > 0 && wanted(r) {
			return
		}
	}
	endWatches() // the others would count against the quota during the pause
	delay := RetryPause
	if kvstore.IsAtWatcherQuota(r) {
		delay = quotaPause - rand.N(quotaPause/2)
	}
	pause.For(ctx, delay)
}

// Changes returns a watch of the keys with a prefix, or of those changes that filters let pass.
func Changes(prefix string, filters ...pb.WatchCreateRequest_FilterType) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), Filters: filters}
}

// Deletion returns a watch for the deletion of one key.
func Deletion(key string) *pb.WatchCreateRequest {
	filters := []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}
	return &pb.WatchCreateRequest{Key: []byte(key), Filters: filters}
}
