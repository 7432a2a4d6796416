package model

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

// Access is the permissions of a user. The zero value permits nothing.
type Access struct {
	Root        bool     // permits everything; all users have it while authentication is disabled
	Read, Write []string // prefixes, which must not adjoin each other
}

func (a Access) covers(prefixes []string, key, end []byte) bool {
	return a.Root || slices.ContainsFunc(prefixes, func(prefix string) bool {
		return bytes.HasPrefix(key, []byte(prefix)) && string(end) != "\x00" && string(end) <= clientv3.GetPrefixRangeEnd(prefix)
	})
}

func (a Access) reads(key, end []byte) bool { return a.covers(a.Read, key, end) }

func (a Access) writes(key, end []byte, returnsPrevious bool) bool {
	return a.covers(a.Write, key, end) && (!returnsPrevious || a.reads(key, end))
}

// IsFutileWrite reports whether a request would change the store, but is invalid or forbidden in any state.
func (a Access) IsFutileWrite(request proto.Message) bool {
	isWrite := slices.ContainsFunc(parts(request), func(part proto.Message) bool {
		switch part.(type) {
		case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.CompactionRequest:
			return true
		}
		return false
	})
	return isWrite && (validate(request) != nil || !a.permits(request, nil))
}

// permits reports whether the user may send a request. A transaction needs the permissions of both branches, and a lease
// those of its keys.
func (a Access) permits(request proto.Message, now keys) bool {
	coversLease := func(prefixes []string, lease int64) bool {
		return !slices.ContainsFunc(now.attached(lease), func(kv *mvccpb.KeyValue) bool { return !a.covers(prefixes, kv.Key, nil) })
	}
	return !slices.ContainsFunc(parts(request), func(part proto.Message) (refused bool) {
		switch q := part.(type) {
		case *pb.RangeRequest:
			return !a.reads(q.Key, q.RangeEnd)
		case *pb.PutRequest:
			return !a.writes(q.Key, nil, q.PrevKv) || !coversLease(a.Write, q.Lease)
		case *pb.DeleteRangeRequest:
			return !a.writes(q.Key, q.RangeEnd, q.PrevKv)
		case *pb.TxnRequest:
			return slices.ContainsFunc(q.Compare, func(c *pb.Compare) bool { return !a.reads(c.Key, c.RangeEnd) })
		case *pb.CompactionRequest:
			return !a.Root
		case *pb.LeaseRevokeRequest:
			return !coversLease(a.Write, q.ID)
		case *pb.LeaseKeepAliveRequest:
			return !coversLease(a.Write, q.ID)
		case *pb.LeaseTimeToLiveRequest:
			return q.Keys && !coversLease(a.Read, q.ID)
		}
		return false
	})
}
