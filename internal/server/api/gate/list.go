package gate

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// List is the response to a range, whose pairs are read a piece at a time.
type List struct {
	state.Answer // without the pairs

	// Next passes pairs to visit until that returns false, and reports whether all were read. A pair is valid until visit
	// returns.
	Next func(visit func(pair []byte) bool) (done bool, err error)
}

// List begins to read r, which has no filters, from view, if the client may read all of its keys. All pieces are of one
// revision. Each later piece waits in the client's window for scans.
func (rs *Reads) List(ctx context.Context, view *state.View, r *pb.RangeRequest) (List, error) {
	if r.CountOnly || r.SortTarget != pb.RangeRequest_KEY {
		whole, err := rs.Range(ctx, view, r)
		return listOf(whole), err
	}
	q := &pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd, Revision: r.Revision, CountOnly: true}
	if q.Revision <= 0 {
		q.Revision = int64(view.Revision)
	}
	counted, err := rs.Range(ctx, view, q)
	if err != nil {
		return List{}, err
	}
	q.Limit, q.KeysOnly, q.CountOnly = r.Limit, r.KeysOnly, false
	next, more := view.List(q, counted.Count)
	counted.More = more

	isFirst := true
	return List{counted, func(visit func(pair []byte) bool) (bool, error) {
		read := LargeRead{Reads: rs, Context: ctx}
		defer read.End()
		if !isFirst {
			if err := read.Scan(); err != nil {
				return false, err
			}
		}
		isFirst = false
		return next(visit)
	}}, nil
}

// listOf returns the list of a response that was read as a whole.
func listOf(a state.Answer) List {
	rest := a.Pairs
	a.Pairs = nil
	return List{a, func(visit func(pair []byte) bool) (bool, error) {
		for more := true; more && len(rest) > 0; rest = rest[1:] {
			more = visit(rest[0])
		}
		return len(rest) == 0, nil
	}}
}

// ListPieceBytes is the size at which a piece of a List should end.
const ListPieceBytes = 128 << 10
