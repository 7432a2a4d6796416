package mvcc

import (
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// RangeBefore is like Range, but reads the state just before the change at next, and ignores the revision in q. put has the keys
// of the range that the earlier changes of that revision have put.
//
// No tree contains such a state, so RangeBefore visits all keys of the range, regardless of the limit.
func (v View) RangeBefore(q *pb.RangeRequest, next Position, put [][]byte) (Response, error) {
	previous := next.Main - 1
	if f := v.Check(int64(previous)); f != nil {
		return Response{}, f
	}
	hits := v.hitsBefore(Span{q.Key, q.RangeEnd}, next, put)
	response := Response{Revision: v.Revision, Count: int64(len(hits))}
	if q.CountOnly {
		hits = nil
	}
	if descends(q) {
		slices.Reverse(hits)
	}
	if _, err := v.respondWith(hits, q, previous, math.MaxInt64, &response); err != nil {
		return Response{}, err
	}
	if v.At(previous).Overtaken() {
		return Response{}, ErrOvertaken
	}
	return response, nil
}

// hitsBefore returns the keys of RangeBefore in order. Each of them has existed at the previous revision, or is in put.
func (v View) hitsBefore(span Span, next Position, put [][]byte) []hit {
	hits, _ := v.window(span, next.Main-1, 0, false)
	for _, key := range put {
		if r := v.store.index.find(key); r != nil {
			hits = append(hits, hit{record: r})
		}
	}
	slices.SortFunc(hits, func(a, b hit) int { return strings.Compare(a.record.key(), b.record.key()) })
	hits = slices.CompactFunc(hits, func(a, b hit) bool { return a.record.key() == b.record.key() })
	for i, h := range hits {
		hits[i].version = v.store.visibleBefore(h.record, next)
	}
	return slices.DeleteFunc(hits, func(h hit) bool { return h.version == nil || h.version.deleted })
}

// visibleBefore returns the newest version of r that precedes a position, or nil.
func (s *Store) visibleBefore(r *record, next Position) *version {
	v := s.visible(r, next.Main)
	for v != nil && v.main == next.Main && v.sub >= next.Sub {
		v = s.undo.prev(v)
	}
	return v
}
