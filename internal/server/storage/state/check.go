package state

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// The checks below depend only on the request. Package api makes them before it proposes
// a command. Apply repeats them, because the log may contain commands of versions that
// check less.

// CheckRange returns an error if a range request is invalid.
func CheckRange(q *pb.RangeRequest) error {
	if len(q.GetKey()) == 0 {
		return fault.EmptyKey
	}
	_, order := pb.RangeRequest_SortOrder_name[int32(q.SortOrder)]
	_, target := pb.RangeRequest_SortTarget_name[int32(q.SortTarget)]
	if !order || !target {
		return fault.InvalidSortOption
	}
	return nil
}

// CheckPut returns an error if a put request is invalid.
func CheckPut(q *pb.PutRequest) error { return fieldsOf(q).check() }

func (p putFields) check() error {
	switch {
	case len(p.key) == 0:
		return fault.EmptyKey
	case p.ignoreValue && len(p.value) != 0:
		return fault.ValueProvided
	case p.ignoreLease && p.lease != 0:
		return fault.LeaseProvided
	}
	return nil
}

// CheckDeleteRange returns an error if a delete request is invalid.
func CheckDeleteRange(q *pb.DeleteRangeRequest) error {
	if len(q.GetKey()) == 0 {
		return fault.EmptyKey
	}
	return nil
}

// CheckTxn returns an error if a transaction is invalid or too long. maxOps limits the
// number of comparisons and of operations in a branch, where a nested transaction counts
// together with those that contain it; 0 is no limit.
func CheckTxn(q *pb.TxnRequest, maxOps int) error {
	if maxOps == 0 {
		maxOps = int(^uint(0) >> 1)
	}
	if err := checkTxnOps(q, maxOps); err != nil {
		return err
	}
	for _, branch := range [][]*pb.RequestOp{q.Success, q.Failure} {
		if err := checkWrites(branch); err != nil {
			return err
		}
	}
	return nil
}

// fewOps is the length of a branch up to which comparing all pairs of operations is faster than writesOf.
const fewOps = 8

// checkWrites returns the error of writesOf. For the usual branches, it allocates nothing.
func checkWrites(ops []*pb.RequestOp) error {
	if len(ops) == 1 && isNested(ops[0]) {
		nested := ops[0].GetRequestTxn()
		return cmp.Or(checkWrites(nested.GetSuccess()), checkWrites(nested.GetFailure()))
	}
	if len(ops) > fewOps || slices.ContainsFunc(ops, isNested) {
		_, err := writesOf(ops)
		return err
	}
	for _, op := range ops {
		if put := op.GetRequestPut(); put != nil && writersOf(ops, put.Key) > 1 {
			return fault.DuplicateKey
		}
	}
	return nil
}

// writersOf counts the puts and deletions of a key.
func writersOf(ops []*pb.RequestOp, key []byte) (n int) {
	for _, op := range ops {
		put, deletion := op.GetRequestPut(), op.GetRequestDeleteRange()
		if (put != nil && bytes.Equal(put.Key, key)) || (deletion != nil && Span{Key: deletion.Key, End: deletion.RangeEnd}.Contains(key)) {
			n++
		}
	}
	return n
}

func isNested(op *pb.RequestOp) bool {
	_, nested := op.Request.(*pb.RequestOp_RequestTxn)
	return nested
}

func checkTxnOps(q *pb.TxnRequest, maxOps int) error {
	n := max(len(q.GetCompare()), len(q.GetSuccess()), len(q.GetFailure()))
	if n > maxOps {
		return fault.TooManyOps
	}
	for _, c := range q.GetCompare() {
		if len(c.GetKey()) == 0 {
			return fault.EmptyKey
		}
	}
	for _, branch := range [][]*pb.RequestOp{q.GetSuccess(), q.GetFailure()} {
		for _, op := range branch {
			if err := checkOp(op, maxOps-n); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, maxOps int) error {
	switch op := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return CheckRange(op.RequestRange)
	case *pb.RequestOp_RequestPut:
		if op.RequestPut == nil {
			return fault.EmptyKey
		}
		return CheckPut(op.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return CheckDeleteRange(op.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxnOps(op.RequestTxn, maxOps)
	}
	return fault.KeyNotFound
}

// writes are the keys that the operations of a branch put and delete.
type writes struct {
	puts    map[string]struct{}
	deletes spans
}

// writesOf returns the keys that a branch changes. It returns an error if the branch puts
// a key twice, or puts and deletes it: a key has only one state at a revision. The two
// branches of a nested transaction may put the same key, since only one is executed.
func writesOf(ops []*pb.RequestOp) (writes, error) {
	var w writes
	if len(ops) == 0 {
		return w, nil
	}
	if len(ops) == 1 && !isNested(ops[0]) {
		return w.add(ops[0])
	}
	var deletes spans
	for _, op := range ops {
		if d, ok := op.Request.(*pb.RequestOp_RequestDeleteRange); ok {
			deletes.add(d.RequestDeleteRange.Key, d.RequestDeleteRange.RangeEnd)
		}
	}
	slices.SortFunc(deletes, func(a, b span) int { return bytes.Compare(a.from, b.from) })
	w.deletes.join(deletes)
	for _, op := range ops {
		nested, ok := op.Request.(*pb.RequestOp_RequestTxn)
		if !ok {
			continue
		}
		then, err := writesOf(nested.RequestTxn.GetSuccess())
		if err != nil {
			return w, err
		}
		other, err := writesOf(nested.RequestTxn.GetFailure())
		if err != nil {
			return w, err
		}
		if len(w.puts)+len(w.deletes) == 0 {
			w.puts = then.puts // the usual case needs no copy
		} else {
			for key := range then.puts {
				if !w.put(key) {
					return w, fault.DuplicateKey
				}
			}
		}
		for key := range other.puts {
			if _, both := then.puts[key]; !both && !w.put(key) {
				return w, fault.DuplicateKey
			}
		}
		w.deletes.join(then.deletes)
		w.deletes.join(other.deletes)
	}
	for _, op := range ops {
		if p, ok := op.Request.(*pb.RequestOp_RequestPut); ok && !w.put(string(p.RequestPut.Key)) {
			return w, fault.DuplicateKey
		}
	}
	return w, nil
}

// add adds the only operation of a branch.
func (w writes) add(op *pb.RequestOp) (writes, error) {
	switch op := op.Request.(type) {
	case *pb.RequestOp_RequestPut:
		w.put(string(op.RequestPut.Key))
	case *pb.RequestOp_RequestDeleteRange:
		w.deletes.add(op.RequestDeleteRange.Key, op.RequestDeleteRange.RangeEnd)
	}
	return w, nil
}

func (w *writes) put(key string) bool {
	if _, twice := w.puts[key]; twice || w.deletes.has([]byte(key)) {
		return false
	}
	if w.puts == nil {
		w.puts = make(map[string]struct{})
	}
	w.puts[key] = struct{}{}
	return true
}

// spans is a set of keys: disjoint ranges [from, to) in order. If to is nil, the range
// has no end.
type spans []span

type span struct{ from, to []byte }

// add appends a range of a request. The caller has to sort the ranges and join them.
func (s *spans) add(key, end []byte) {
	switch {
	case len(end) == 0:
		end = append(bytes.Clone(key), 0)
	case len(end) == 1 && end[0] == 0:
		end = nil
	case bytes.Compare(key, end) >= 0:
		return
	}
	*s = append(*s, span{key, end})
}

// join adds ranges that are sorted by from and may overlap.
func (s *spans) join(b spans) {
	if len(b) == 0 {
		return
	}
	a := *s
	all := make(spans, 0, len(a)+len(b))
	for len(a)+len(b) > 0 {
		from := &a
		if len(a) == 0 || (len(b) > 0 && bytes.Compare(b[0].from, a[0].from) < 0) {
			from = &b
		}
		next := (*from)[0]
		*from = (*from)[1:]
		if len(all) == 0 {
			all = append(all, next)
			continue
		}
		switch last := &all[len(all)-1]; {
		case last.to == nil:
		case bytes.Compare(next.from, last.to) > 0:
			all = append(all, next)
		case next.to == nil || bytes.Compare(next.to, last.to) > 0:
			last.to = next.to
		}
	}
	*s = all
}

func (s spans) has(key []byte) bool {
	i, found := slices.BinarySearchFunc(s, key, func(a span, key []byte) int { return bytes.Compare(a.from, key) })
	if found {
		return true
	}
	return i > 0 && (s[i-1].to == nil || bytes.Compare(key, s[i-1].to) < 0)
}
