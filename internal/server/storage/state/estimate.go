package state

import (
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// Estimate is what a write is expected to cost. It is computed before the write is proposed, from one member's view.
// Unlike Cost, it never decides the outcome of a command, so it is not part of the format.
type Estimate struct {
	DiskBytes  int64 // the most that the write adds to the disk; for a transaction, in its larger branch
	Operations int   // the length of a transaction's longer branch; 1 for other writes

	// Rewrites counts the stored values that are written again without being sent. UnsentBytes is what a v2 write may
	// store, including the markers of the directories above its node.
	Rewrites    int
	UnsentBytes int64

	// Large says that the footprint grows with the stored data, so that View.Footprint must measure it. Otherwise
	// Memory is the memory that the write needs beyond its own size.
	Large  bool
	Memory int64

	OverfillsLease bool // it attaches a key to a lease whose revocation already needs more than the given memory
	MayExceedQuota bool // View.CheckQuota must decide
}

// Footprint estimates the memory and the work of a request whose response is built in memory.
type Footprint struct {
	Memory int64 // bytes
	Work   int64 // keys visited; each comparedBytes of compared values count as one

	// The response.
	Pairs int
	Bytes int64
}

// Bytes on disk.
const (
	putDiskBytes   = 256 // the most that a put takes besides its key and value
	leaseDiskBytes = 64  // the most that a lease takes

	// fewMarkerBytes is the size of directory markers that a v2 deletion may write without counting them.
	fewMarkerBytes = 64 * putDiskBytes
)

// Bytes in memory.
const (
	responseCopies  = 3   // a pair in a response exists as stored, decoded, and encoded
	pairOverhead    = 200 // the size of a decoded pair without its key and value
	deletionBytes   = 400 // what a deleted key takes until its revision is published
	keyCopies       = 3   // a deleted key's name is in the event, and in a batch that grows by doubling
	attachmentBytes = 100 // what a key takes in the index of its lease
	leaseIDBytes    = 12  // what a lease takes in a list
	comparedBytes   = 512
)

// fewPairs is how many single pairs a request may return without being Large.
const fewPairs = 8

// Estimate returns the estimate of a command. leaseMemory is the memory that revoking a lease may take. Estimate visits
// only a few keys of a range, and does not block.
func (v *View) Estimate(c Command, leaseMemory int64) Estimate {
	e := estimator{view: v, leaseMemory: leaseMemory}
	e.command(c)
	return e.result()
}

// EstimateTree is Estimate for a v2 write that is not encoded.
func (v *View) EstimateTree(q *TreeRequest) Estimate {
	e := estimator{view: v}
	e.tree(q)
	return e.result()
}

// Footprint returns the footprint of a range, Listing, deletion, transaction or lease request. It visits the keys
// concerned, and stops counting above most. Of a transaction, the larger branch counts.
func (v *View) Footprint(request any, most Footprint) Footprint {
	e := estimator{view: v, leaseMemory: math.MaxInt64, measures: true, most: most}
	switch q := request.(type) {
	case *pb.RangeRequest:
		e.read(q)
	case Listing:
		e.respond(tree.ListingSize(v.keys, q.Path, q.Recursive))
	case *pb.LeaseLeasesRequest:
		e.respond(v.LeaseCount(), int64(v.LeaseCount())*leaseIDBytes)
	case *pb.LeaseTimeToLiveRequest:
		for key := range v.LeaseKeys(LeaseID(q.ID)) {
			e.respond(1, int64(len(key)))
			if e.exceeded() {
				break
			}
		}
	default:
		e.write(request)
	}
	return e.footprint
}

// Listing is a read of a directory of the v2 API.
type Listing struct {
	Path      string
	Recursive bool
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

// An estimator walks over a request and adds up all quantities that are checked before it is proposed.
type estimator struct {
	view        *View
	leaseMemory int64

	// Only an estimator that measures visits ranges. It stops once its footprint exceeds most.
	measures bool
	most     Footprint

	estimate  Estimate
	footprint Footprint
	growth    growth
	pairs     int              // the number of reads and of puts that return a pair
	puts      []*pb.PutRequest // the earlier puts of the transaction, whose values later ranges return
}

func (e *estimator) result() Estimate {
	r := e.estimate
	r.Operations, r.Memory = max(1, r.Operations), e.footprint.Memory
	r.MayExceedQuota = r.MayExceedQuota || !e.growth.fits(e.view, withoutBlocking)
	return r
}

func (e *estimator) command(c Command) {
	if c.Kind != Tree {
		e.write(c.Request)
	} else if q, ok := tree.ParseRequest(c.Encoded); ok {
		e.tree(&q)
	}
}

func (e *estimator) write(request any) {
	switch q := request.(type) {
	case *pb.PutRequest:
		e.put(q)
	case *pb.DeleteRangeRequest:
		e.delete(q)
	case *pb.TxnRequest:
		e.txn(q)
		e.estimate.Operations = max(len(q.GetSuccess()), len(q.GetFailure()))
		e.estimate.Large = e.estimate.Large || e.pairs > fewPairs || !e.view.CheapTxn(q)
	case *pb.LeaseGrantRequest:
		e.estimate.DiskBytes = leaseDiskBytes
		e.estimate.MayExceedQuota = true // it depends on the user
	case *pb.LeaseRevokeRequest:
		first, _ := e.view.leases.KeyFrom(LeaseID(q.ID), "")
		e.footprint.Memory = leaseEndMemory(e.view.LeaseKeyCount(LeaseID(q.ID)), len(first))
	}
}

func (e *estimator) put(q *pb.PutRequest) {
	key, valueBytes := q.GetKey(), len(q.GetValue())
	e.estimate.DiskBytes += putDiskBytes + int64(len(key)+valueBytes)
	e.growth.add(e.view, key, valueBytes)
	if q.GetIgnoreValue() {
		e.estimate.Rewrites++
	}
	if q.GetLease() != 0 && e.overfillsLease(key, LeaseID(q.Lease)) {
		e.estimate.OverfillsLease = true
	}
	if q.GetPrevKv() {
		e.pairs++
	}
	if !e.measures {
		return
	}
	if q.GetPrevKv() {
		e.read(&pb.RangeRequest{Key: key})
	}
	e.puts = append(e.puts, q)
}

// overfillsLease reports whether a key is new to a lease whose revocation would already take too much memory. It
// assumes that the keys of a lease have similar lengths.
func (e *estimator) overfillsLease(key []byte, id LeaseID) bool {
	v := e.view
	if leaseEndMemory(v.leases.Attached(), len(key)) <= e.leaseMemory {
		return false
	}
	first, _ := v.leases.KeyFrom(id, "")
	return leaseEndMemory(v.LeaseKeyCount(id), min(len(first), len(key))) > e.leaseMemory &&
		LeaseID(v.keys.Get(key).Lease) != id
}

// leaseEndMemory returns the memory for deleting the keys of a lease, each of which is keyBytes long.
func leaseEndMemory(keys, keyBytes int) int64 {
	return int64(keys) * int64(deletionBytes+attachmentBytes+keyCopies*keyBytes)
}

func (e *estimator) delete(q *pb.DeleteRangeRequest) {
	if len(q.GetRangeEnd()) > 0 {
		e.estimate.Large = true
	}
	if !e.measures {
		return
	}
	span := Span{Key: q.Key, End: q.RangeEnd}
	e.footprint.Memory += deletionBytes * int64(e.view.keys.Count(span))
	if !e.exceeded() {
		e.footprint.Memory += keyCopies * e.view.keys.KeyBytes(span)
	}
	if q.PrevKv {
		e.read(&pb.RangeRequest{Key: q.Key, RangeEnd: q.RangeEnd})
	}
}

func (e *estimator) read(q *pb.RangeRequest) {
	if !e.measures || e.exceeded() || e.view.keys.Check(q.Revision) != nil {
		return
	}
	x := e.view.keys.Extent(q)
	e.footprint.Work += int64(x.Visited) + x.SortedBytes/comparedBytes
	e.footprint.Memory += x.SortedBytes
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

func (e *estimator) compare(c *pb.Compare) {
	if !e.measures || e.exceeded() {
		return
	}
	x := e.view.keys.Extent(&pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd})
	e.footprint.Work += int64(x.Visited)
	if c.Target == pb.Compare_VALUE {
		e.footprint.Work += x.Bytes / comparedBytes
	}
}

// txn counts the disk bytes and the footprint of the larger branch, and all other quantities of both.
func (e *estimator) txn(q *pb.TxnRequest) {
	for _, c := range q.GetCompare() {
		e.compare(c)
	}
	if e.exceeded() {
		return
	}
	before, diskBefore, putsBefore := e.footprint, e.estimate.DiskBytes, slices.Clip(e.puts)
	e.branch(q.GetSuccess())
	if e.exceeded() {
		return
	}
	success, successDisk, successPuts := e.footprint, e.estimate.DiskBytes, e.puts
	e.footprint, e.estimate.DiskBytes, e.puts = before, diskBefore, putsBefore
	e.branch(q.GetFailure())

	f := &e.footprint
	f.Memory, f.Work = max(f.Memory, success.Memory), max(f.Work, success.Work)
	f.Pairs, f.Bytes = max(f.Pairs, success.Pairs), max(f.Bytes, success.Bytes)
	e.estimate.DiskBytes = max(e.estimate.DiskBytes, successDisk)
	e.puts = append(successPuts, e.puts[len(putsBefore):]...)
}

func (e *estimator) branch(ops []*pb.RequestOp) {
	for _, op := range ops {
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			e.pairs++
			e.read(op.RequestRange)
		case *pb.RequestOp_RequestPut:
			e.put(op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			e.delete(op.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			e.txn(op.RequestTxn)
		}
	}
}

// tree estimates a v2 write, which may create a marker for each directory above its node.
func (e *estimator) tree(q *TreeRequest) {
	var markers int64
	for i := range len(q.Path) {
		if q.Path[i] == '/' {
			markers += putDiskBytes + int64(i)
		}
	}
	if q.Op == TreeDelete || q.Op == TreeCompareAndDelete || q.Op == TreeExpire {
		if markers > fewMarkerBytes {
			e.estimate.UnsentBytes = markers
		}
		return
	}
	e.estimate.DiskBytes = markers + putDiskBytes + int64(len(q.Path)+len(q.Value))
	e.estimate.UnsentBytes = e.estimate.DiskBytes
	if q.Refresh {
		e.estimate.Rewrites++
	}
	if e.view.quotas == nil {
		return
	}
	switch folder := strings.TrimSuffix(q.Path, "/") + "/"; {
	case q.Op == TreeCreateInOrder:
		e.growth.add(e.view, []byte(folder+"0"), len(q.Value)) // stands for the new key
	case q.Dir || e.view.keys.Get([]byte(folder)).Exists():
		e.growth.add(e.view, []byte(folder), 0)
	default:
		e.growth.add(e.view, []byte(q.Path), len(q.Value))
	}
}

func (e *estimator) respond(pairs int, bytes int64) {
	f := &e.footprint
	f.Memory += int64(pairs)*pairOverhead + responseCopies*bytes
	f.Pairs, f.Bytes = f.Pairs+pairs, f.Bytes+bytes
}

func (e *estimator) exceeded() bool {
	return e.footprint.Memory > e.most.Memory || e.footprint.Work > e.most.Work
}

// OverfillsLease returns the field of that name in the Estimate of a put or transaction.
func (v *View) OverfillsLease(request any, memory int64) bool {
	e := estimator{view: v, leaseMemory: memory}
	e.write(request)
	return e.estimate.OverfillsLease
}
