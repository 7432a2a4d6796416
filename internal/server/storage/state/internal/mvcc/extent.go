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
	if known && (q.CountOnly || (most > 0 && most <= n)) {
		return false
	}
	_, keys := bounds(root, span)
	return keys > n
}

// Extent is what a range reads.
type Extent struct {
	Visited     int   // number of keys visited
	Pairs       int   // number of pairs in the response
	Bytes       int64 // size of those pairs; an upper bound for a limited range not sorted by key
	SortedBytes int64 // size of the pairs that are loaded to sort by value
}

// Extent returns the extent of a range whose revision was checked. It reads no values.
func (v View) Extent(q *pb.RangeRequest) (e Extent) {
	if q.CountOnly {
		if v.VisitsMore(q, 0) {
			_, e.Visited = bounds(v.root, Span{q.Key, q.RangeEnd})
		}
		return e
	}
	hits, _ := v.hits(q, v.revisionOf(q))
	e.Visited = len(hits)
	var largest int64
	for _, h := range hits {
		if !passes(q, h.version) {
			continue
		}
		size := int64(h.version.size)
		if q.SortTarget == pb.RangeRequest_VALUE {
			e.SortedBytes += size
		}
		if q.KeysOnly {
			size = int64(h.version.metaSize)
		}
		e.Pairs, e.Bytes, largest = e.Pairs+1, e.Bytes+size, max(largest, size)
	}
	if q.Limit > 0 && q.Limit < int64(e.Pairs) {
		e.Pairs, e.Bytes = int(q.Limit), min(e.Bytes, q.Limit*largest)
	}
	return e
}

// KeyBytes returns the total length of the keys in a span.
func (v View) KeyBytes(span Span) (sum int64) {
	v.each(span, func(r *record, _ *version) bool {
		sum += int64(len(r.key()))
		return true
	})
	return sum
}

// Count returns the number of keys in a span.
func (v View) Count(span Span) int { return v.count(span, v.Revision) }
