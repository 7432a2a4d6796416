package model

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

// names are the keys below each prefix, in order. They are few, so that requests collide, but more than the first piece of
// a streamed list. Some lie just beside the ends of ranges, and none is the directory of another in the v2 API.
var names = []string{"a", "a-", "ab", "b", "c/a", "c/b", "c/c/a", "c0", "d", "e", "f", "g", "h", "é"}

const (
	farFuture    = 1 << 50 // a revision that no store reaches
	unknownLease = 404     // an ID that is never granted
)

// LeaseSecondsMax is the longest TTL that a Generator requests.
const LeaseSecondsMax = 10

// A Generator makes random requests that suit the latest recorded state, so that many comparisons hold and most leases
// exist. It is not safe for concurrent use.
type Generator struct {
	ledger   *Ledger
	random   *rand.Rand
	access   Access
	newValue func() string

	// Set for each request.
	revision int64
	now      keys
	lease    *lease // the only one that the request may name
}

// Generator returns a generator for a user. newValue must never repeat a result.
func (l *Ledger) Generator(random *rand.Rand, a Access, newValue func() string) *Generator {
	g := &Generator{ledger: l, random: random, access: a, newValue: newValue}
	g.refresh()
	return g
}

func (g *Generator) refresh() {
	l := g.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	g.revision, g.now, g.lease = l.floor, l.store.at(l.recorded), &lease{id: unknownLease}
	if n := len(l.leases); n > 0 && !g.oneIn(20) {
		g.lease = l.leases[max(0, n-1-int(2*g.random.ExpFloat64()))]
	}
}

func (g *Generator) oneIn(n int) bool { return g.random.IntN(n) == 0 }

func pick[T any](g *Generator, all ...T) T { return all[g.random.IntN(len(all))] }

// Request returns a request for keys, a transaction, or a request for a lease. It compacts nothing.
func (g *Generator) Request() proto.Message {
	g.refresh()
	switch n := g.random.IntN(100); {
	case n < 42:
		return g.Range()
	case n < 60:
		return g.Put()
	case n < 64:
		return g.Delete()
	case n < 86:
		return g.txn()
	case n < 89:
		return &pb.LeaseGrantRequest{TTL: pick[int64](g, 1, 3, 5, LeaseSecondsMax)}
	case n < 90:
		if g.lease.id != unknownLease && g.oneIn(4) {
			return &pb.LeaseGrantRequest{ID: g.lease.id, TTL: g.lease.seconds}
		}
		return &pb.LeaseRevokeRequest{ID: g.lease.id}
	case n < 94:
		return &pb.LeaseKeepAliveRequest{ID: g.lease.id}
	case n < 99:
		return &pb.LeaseTimeToLiveRequest{ID: g.lease.id, Keys: !g.oneIn(4)}
	case g.access.Root:
		return &pb.CompactionRequest{Revision: farFuture}
	}
	return g.Compaction()
}

// Compaction returns a compaction before the last recorded revision, so it cannot end the watch that records them.
func (g *Generator) Compaction() *pb.CompactionRequest {
	g.refresh()
	return &pb.CompactionRequest{Revision: max(1, min(g.someRevision(), g.ledger.Recorded()-1)), Physical: g.oneIn(3)}
}

// prefix returns one of the ledger's prefixes, most often the first that the user may read.
func (g *Generator) prefix() string {
	all := g.ledger.options.Prefixes
	if i := slices.IndexFunc(all, func(prefix string) bool { return g.access.reads([]byte(prefix), nil) }); i >= 0 && !g.oneIn(3) {
		return all[i]
	}
	return pick(g, all...)
}

// Key returns a key, and its latest recorded pair or nil.
func (g *Generator) Key() ([]byte, *mvccpb.KeyValue) {
	key := g.prefix() + pick(g, names...)
	return []byte(key), g.now[key]
}

// span returns a key or a range. A range beyond the ledger's keys is one that the user may not use.
func (g *Generator) span() (key, end []byte) {
	prefix, i := g.prefix(), g.random.IntN(len(names))
	switch n := g.random.IntN(40); {
	case n < 12:
		return []byte(prefix + names[i]), nil
	case n < 20 && i+1 < len(names):
		return []byte(prefix + names[i]), []byte(prefix + pick(g, names[i+1:]...))
	case n < 26:
		prefix += pick(g, "a", "c", "c/")
	case n == 26 && !g.access.Root:
		return []byte(pick(g, "/", prefix)), []byte(pick(g, "0", "\x00"))
	}
	return []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))
}

// someRevision returns a revision of the ledger, which is usually recent.
func (g *Generator) someRevision() int64 {
	return max(g.ledger.options.Start, g.revision-g.random.Int64N(pick[int64](g, 3, 30, 300)))
}

// Range returns a read.
func (g *Generator) Range() *pb.RangeRequest {
	q := &pb.RangeRequest{Serializable: g.oneIn(5), KeysOnly: g.oneIn(6), CountOnly: g.oneIn(10)}
	q.Key, q.RangeEnd = g.span()
	if g.oneIn(3) {
		q.Limit = 1 + g.random.Int64N(12)
	}
	if g.oneIn(3) {
		q.SortTarget, q.SortOrder = pb.RangeRequest_SortTarget(g.random.IntN(5)), pb.RangeRequest_SortOrder(g.random.IntN(3))
	}
	if g.oneIn(4) {
		q.Revision = g.someRevision()
	} else if g.oneIn(30) {
		q.Revision = g.revision + pick[int64](g, 1, 2, farFuture)
	}
	for _, filter := range []*int64{&q.MinModRevision, &q.MaxModRevision, &q.MinCreateRevision, &q.MaxCreateRevision} {
		if g.oneIn(16) {
			_, kv := g.Key()
			*filter = cmp.Or(pick(g, kv.GetModRevision(), kv.GetCreateRevision()), g.someRevision())
		}
	}
	return q
}

// Value returns a unique value, which is sometimes long.
func (g *Generator) Value() []byte {
	if g.oneIn(10) {
		return []byte(g.newValue() + strings.Repeat(".", g.random.IntN(pick(g, 100, 2000))))
	}
	return []byte(g.newValue())
}

// Put returns a put, which is rarely invalid.
func (g *Generator) Put() *pb.PutRequest {
	q := &pb.PutRequest{PrevKv: g.oneIn(3), IgnoreValue: g.oneIn(12), IgnoreLease: g.oneIn(10)}
	q.Key, _ = g.Key()
	if q.IgnoreValue == g.oneIn(30) {
		q.Value = g.Value()
	}
	if g.oneIn(5) && (!q.IgnoreLease || g.oneIn(5)) {
		q.Lease = g.lease.id
	}
	return q
}

// Delete returns a deletion. Most have one key, so that the store stays full.
func (g *Generator) Delete() *pb.DeleteRangeRequest {
	q := &pb.DeleteRangeRequest{PrevKv: g.oneIn(2)}
	q.Key, _ = g.Key()
	if g.oneIn(3) {
		q.Key, q.RangeEnd = g.span()
	}
	return q
}

// txn returns a transaction. Only a flat one may write a key twice, since etcd detects only some conflicts of nested ones.
func (g *Generator) txn() *pb.TxnRequest {
	for {
		q := g.nestedTxn(pick(g, 0, 0, 1, 2), g.oneIn(5))
		if validate(q) == nil || len(parts(q)) == 1+len(q.Success)+len(q.Failure) && g.oneIn(4) {
			return q
		}
	}
}

func (g *Generator) nestedTxn(depth int, readOnly bool) *pb.TxnRequest {
	q := new(pb.TxnRequest)
	for range pick(g, 0, 1, 1, 1, 2) {
		q.Compare = append(q.Compare, g.compare())
	}
	for _, branch := range []*[]*pb.RequestOp{&q.Success, &q.Failure} {
		for range pick(g, 0, 1, 1, 2, 3) {
			var request proto.Message
			switch n := g.random.IntN(10); {
			case readOnly || n < 3:
				request = g.Range()
			case n < 4:
				request = g.Delete()
			case n < 7 && depth > 0:
				request = g.nestedTxn(depth-1, false)
			default:
				request = g.Put()
			}
			*branch = append(*branch, Op(request))
		}
	}
	return q
}

// Op returns a read, a write or a transaction as an operation of a transaction.
func Op(request proto.Message) *pb.RequestOp {
	switch q := request.(type) {
	case *pb.RangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: q}}
	case *pb.PutRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: q}}
	case *pb.DeleteRangeRequest:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: q}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: request.(*pb.TxnRequest)}}
}

// compare returns a comparison with the latest recorded pair of a key in its range, or with the numbers beside it.
func (g *Generator) compare() *pb.Compare {
	key, kv := g.Key()
	var end []byte
	if g.oneIn(4) {
		key, end = g.span()
		kv = pick(g, append(g.now.within(key, end), nil)...)
	}
	c := Compare(key, pb.Compare_CompareTarget(g.random.IntN(5)), kv, pick[int64](g, 0, 0, 0, -1, 1))
	c.RangeEnd, c.Result = end, pb.Compare_CompareResult(pick(g, 0, g.random.IntN(4)))
	return c
}

// Compare returns the comparison that a field of a key equals that of a pair, which may be nil. It adds offset to a number.
func Compare(key []byte, target pb.Compare_CompareTarget, kv *mvccpb.KeyValue, offset int64) *pb.Compare {
	c := &pb.Compare{Key: key, Target: target}
	switch target {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: kv.GetVersion() + offset}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: kv.GetCreateRevision() + offset}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: kv.GetModRevision() + offset}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: kv.GetLease() + offset}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: kv.GetValue()}
	}
	return c
}

// Watch returns the request for a watcher.
func (g *Generator) Watch() *pb.WatchCreateRequest {
	q := &pb.WatchCreateRequest{PrevKv: g.oneIn(2), ProgressNotify: g.oneIn(3), Fragment: g.oneIn(3)}
	q.Key, q.RangeEnd = g.span()
	q.StartRevision = pick(g, 0, g.someRevision(), g.someRevision(), g.revision+1+g.random.Int64N(10))
	if g.oneIn(3) {
		q.Filters = append(q.Filters, pb.WatchCreateRequest_FilterType(g.random.IntN(2)))
	}
	return q
}
