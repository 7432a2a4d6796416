package mvcc

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// VisitsMore reports whether a range visits more than n keys. It takes O(log n).
func (v View) VisitsMore(q *pb.RangeRequest, n int) bool {
	span, most := Span{q.Key, q.RangeEnd}, visitMax(q)
	if span.one() {
		return false
	}
	root, known := v.rootAt(v.revisionOf(q))
	if !known {
		_, known = v.store.pages.count(v.revisionOf(q), span)
		root = v.root // without a page before it, the range has to visit all current keys
	}
	if known && (q.CountOnly || most > 0 && most <= n) {
		return false
	}
	_, keys := bounds(root, span)
	return keys > n
}
