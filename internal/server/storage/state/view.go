package state

import (
	"errors"
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/alarm"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/lease"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/member"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/timeline"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// View is the state after one entry: keys, leases, members and alarms. It never
// changes, and may be used by several goroutines. A view that is kept for long keeps
// old data in memory.
type View struct {
	Index         Index // index of the last applied entry
	Term          Term  // term of the last applied entry
	Revision      Revision
	Compacted     Revision // -1 before the first compaction
	Cluster       ClusterID
	Format        uint32 // see format.go
	Configuration []byte // see Entry.Configuration; the caller must not change it
	Downgrade     string // version of etcd's API that clients see, such as 3.6.0; "": the one that is served

	// Lineage identifies the history of the cluster. Until it is confirmed, its ID may be unknown here although
	// other members know it: see lineage.go.
	Lineage          lineage.Lineage
	LineageConfirmed bool
	FollowedHistory  lineage.ID // history ID of the cluster that this one follows; zero if unknown

	// Checksum covers everything that was replicated up to Index. If it differs
	// between two members at the same index, their states differ.
	Checksum  uint64
	checksums recentChecksums

	machine *Machine
	core    *core
	keys    mvcc.View
	members *member.Set
	alarms  *alarm.Set
	leases  *lease.Set
	auth    *auth.Set
	runs    []Run

	requestsStart, requestsEnd uint64 // see Requests

	// Derived from auth.
	quotas       *quotas // nil if there are none
	usersChanged chan struct{}

	timeline  *timeline.Set // not nil
	deadlines *tree.Deadlines
	follow    *Follow // nil if this cluster has never followed another one
}

// Newest calls read with the view. If the view can no longer be read, it tries again
// with the state machine's current view. This happens only to a view that is kept while a
// newer compaction is applied and swept, or while a snapshot replaces the table.
func Newest[T any](v *View, read func(*View) (T, error)) (T, error) {
	for {
		response, err := read(v)
		next := v.machine.View()
		switch {
		case errors.Is(err, mvcc.ErrOvertaken):
			must(next != v, "K1: only a newer compaction removes what a view contains")
		case !errors.Is(err, table.ErrClosed):
			return response, err
		case next.core == v.core:
			return response, fault.Stopped // the state machine itself is closed
		}
		v = next
	}
}

// Range returns the result of a request that was checked by CheckRange. The error is a
// *fault.Fault or a failure of the table.
//
// If the request names no revision, and the view's own revision is compacted, the
// answer is that of a newer view. Answer.Revision says which.
func (v *View) Range(q *pb.RangeRequest) (Answer, error) { return v.AdmittedRange(q, nil) }

// AdmittedRange is Range, but calls admit before it reads a large range, and returns
// its error. It may call admit again after a success.
func (v *View) AdmittedRange(q *pb.RangeRequest, admit func() error) (Answer, error) {
	return Newest(v, func(v *View) (Answer, error) { return v.keys.Range(q, admit) })
}

// Large reports whether a range visits many keys or has a large response.
func (v *View) Large(q *pb.RangeRequest) bool { return v.keys.Large(q) }

// Txn returns the result of a transaction that was checked by CheckTxn and does not
// write.
func (v *View) Txn(q *pb.TxnRequest) (*pb.TxnResponse, error) {
	return Newest(v, func(v *View) (*pb.TxnResponse, error) {
		p, err := resolveTxn(q, v.keys)
		if err != nil {
			return nil, err
		}
		err = p.each(func(op *pb.RequestOp) error {
			if f := v.keys.Check(op.GetRequestRange().GetRevision()); f != nil {
				return f
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		response, err := p.run(func(op *pb.RequestOp) (*pb.ResponseOp, error) {
			must(op.GetRequestRange() != nil, "a transaction that writes is a command")
			return rangeResponse(op.GetRequestRange(), v.keys)
		})
		if err != nil {
			return nil, err
		}
		response.Header.Revision = int64(v.Revision)
		return response, nil
	})
}

// HashKV returns the hash that etcd computes for the history of the keys up to a revision;
// 0 is the newest. It is the same on all members with the same compacted revision, however
// far their sweeps are, and on an etcd with the same history.
func (v *View) HashKV(revision int64) (*pb.HashKVResponse, error) {
	return Newest(v, func(v *View) (*pb.HashKVResponse, error) {
		hash, at, err := v.keys.HashKV(revision)
		if err != nil {
			return nil, err
		}
		return &pb.HashKVResponse{
			Header:          header(v.Revision),
			Hash:            hash,
			CompactRevision: int64(v.Compacted),
			HashRevision:    int64(at),
		}, nil
	})
}

// HashPairs returns a hash of the keys as they are at a revision, for members that compare
// their data. Later compactions do not change it.
func (v *View) HashPairs(revision Revision) (uint32, error) {
	return v.HashPairsUntil(func() error { return nil }, revision)
}

// HashPairsUntil is HashPairs, but ends when canceled returns an error.
func (v *View) HashPairsUntil(canceled func() error, revision Revision) (uint32, error) {
	return Newest(v, func(v *View) (uint32, error) {
		hash, _, err := v.keys.HashPairsUntil(canceled, int64(revision))
		return hash, err
	})
}

// Keys returns the keys as they were at a revision that Check permits. Reads from them have to
// be within Newest, because a compaction can remove what they need.
func (v *View) Keys(revision int64) (Keys, error) {
	if f := v.Check(revision); f != nil {
		return Keys{}, f
	}
	if revision <= 0 {
		return v.keys, nil
	}
	return v.keys.At(Revision(revision)), nil
}

// History yields the events of a span with revisions in [from, to], oldest first. The
// caller may keep their bytes. It never waits for Apply. It ends with an error if from
// is below the compacted revision, also if that changes meanwhile, or if the table
// cannot be read.
func (v *View) History(s Span, from, to Revision) iter.Seq2[Event, error] {
	return v.keys.History(s, from, to)
}

// Previous returns the encoded pair that an event replaced. It returns nil if the key
// did not exist, or if the pair is compacted.
func (v *View) Previous(e Event) ([]byte, error) { return v.keys.Previous(e) }

// Check returns the error that Range returns for a revision, or nil.
func (v *View) Check(revision int64) *fault.Fault { return v.keys.Check(revision) }

// Decode returns a response as a message without a header.
func Decode(a Answer) *pb.RangeResponse {
	r := &pb.RangeResponse{Count: a.Count, More: a.More}
	if len(a.Pairs) > 0 {
		r.Kvs = make([]*mvccpb.KeyValue, len(a.Pairs))
		for i, pair := range a.Pairs {
			r.Kvs[i] = DecodePair(pair)
		}
	}
	return r
}

// AppendPair appends a pair as an element of RangeResponse.kvs in wire format.
func AppendPair(dst, pair []byte) []byte {
	dst = protowire.AppendTag(dst, 2, protowire.BytesType)
	return protowire.AppendBytes(dst, pair)
}

// pairBytes returns how much AppendPair appends for a pair of size bytes.
func pairBytes(size int) int { return protowire.SizeTag(2) + protowire.SizeBytes(size) }

// AnswerBytes returns the size of RangeResponse.kvs in wire format.
func AnswerBytes(a Answer) (size int) {
	for _, pair := range a.Pairs {
		size += pairBytes(len(pair))
	}
	return size
}

// AppendAnswer appends a RangeResponse in wire format without a header. The caller can
// append the header before or after it, since the order of fields does not matter.
func AppendAnswer(dst []byte, a Answer) []byte {
	dst = slices.Grow(dst, AnswerBytes(a)) // growing step by step would take twice the memory
	for _, pair := range a.Pairs {
		dst = AppendPair(dst, pair)
	}
	return appendCount(dst, a)
}

// appendCount appends what follows the pairs.
func appendCount(dst []byte, a Answer) []byte {
	if a.More {
		dst = protowire.AppendTag(dst, 3, protowire.VarintType)
		dst = append(dst, 1)
	}
	if a.Count != 0 {
		dst = protowire.AppendTag(dst, 4, protowire.VarintType)
		dst = protowire.AppendVarint(dst, uint64(a.Count))
	}
	return dst
}
