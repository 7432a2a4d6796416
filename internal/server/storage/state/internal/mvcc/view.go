package mvcc

import (
	"bytes"
	"cmp"
	"iter"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// View is the store at one revision. It may be copied, and used by several goroutines.
type View struct {
	store      *Store
	root       node
	exactSince Revision // the root contains the keys that exist at this revision and up to Revision
	unsealed   bool     // further changes may get the revision

	Revision  Revision
	Compacted Revision
}

// Span is a range of keys as requests encode it. If End is empty, it is the single key. If
// End is one zero byte, it is all keys from Key on. Otherwise it is [Key, End).
type Span struct{ Key, End []byte }

func (s Span) one() bool  { return len(s.End) == 0 }
func (s Span) open() bool { return len(s.End) == 1 && s.End[0] == 0 }

// Contains reports whether a key is in the span.
func (s Span) Contains(key []byte) bool {
	if s.one() {
		return bytes.Equal(key, s.Key)
	}
	return bytes.Compare(key, s.Key) >= 0 && (s.open() || bytes.Compare(key, s.End) < 0)
}

// Response is the result of a range request. The caller must not change the pairs.
type Response struct {
	Pairs    [][]byte // encoded; without values if the request has KeysOnly
	Count    int64    // number of keys in the range before the limit and filters are applied
	More     bool     // the limit has cut off keys
	Revision Revision // revision of the view that was read
}

// Get returns the pair of a key.
func (v View) Get(key []byte) Pair {
	if r := v.store.index.find(key); r != nil {
		return v.store.pair(v.store.alive(r, v.Revision), v.Revision)
	}
	return Pair{}
}

// At returns a view of an older revision, which must not be below the compacted one. After
// reading from it, the caller has to check Overtaken.
func (v View) At(at Revision) View {
	v.Revision = at
	return v
}

// Overtaken reports whether a sweep may have removed versions of the view. Results that were
// read before are then invalid.
func (v View) Overtaken() bool { return Revision(v.store.floor.Load()) > v.Revision }

// Ascend yields the keys in [from, to) and their pairs, in order. It finds the first key in
// O(log n) and visits keys only as the caller continues.
func (v View) Ascend(from, to string) iter.Seq2[string, Pair] {
	return func(yield func(string, Pair) bool) {
		if from >= to {
			return
		}
		// The bound is checked again because a Span treats an end of one zero byte as no end.
		v.keysOf(Span{[]byte(from), []byte(to)}, v.Revision).each(func(r *record, x *version) bool {
			return r.key() < to && yield(r.key(), v.store.pair(x, v.Revision))
		})
	}
}

// First calls visit for the first keys in [from, to), at most limit of them, and returns the number of all. The view must not be
// a result of At.
func (v View) First(from, to string, limit int, visit func(key string, mod Revision)) (count int) {
	must(v.Revision >= v.exactSince, "First reads the revision of its root")
	first := rank(v.root, from)
	count = max(0, rank(v.root, to)-first)
	spanKeys{view: v, at: v.Revision, root: v.root, first: first, n: min(count, limit)}.eachRanked(func(r *record, x *version) bool {
		visit(r.key(), x.main)
		return true
	})
	return count
}

// Last returns the last key in [from, to), or "". The view must not be a result of At.
func (v View) Last(from, to string) (key string) {
	must(v.Revision >= v.exactSince, "Last reads the revision of its root")
	if end := rank(v.root, to); end > rank(v.root, from) {
		spanKeys{view: v, at: v.Revision, root: v.root, first: end - 1, n: 1}.eachRanked(func(r *record, _ *version) bool {
			key = r.key()
			return false
		})
	}
	return key
}

// Each yields the keys in a span and their pairs, in order. The keys are copies.
func (v View) Each(span Span) iter.Seq2[[]byte, Pair] {
	return func(yield func([]byte, Pair) bool) {
		v.each(span, func(r *record, x *version) bool {
			return yield([]byte(r.key()), v.store.pair(x, v.Revision))
		})
	}
}

// Check returns an error if a revision is compacted or in the future. 0 and less are the
// view's own revision.
func (v View) Check(revision int64) *fault.Fault {
	switch at := Revision(revision); {
	case at <= 0:
		return nil
	case at > v.Revision:
		return fault.FutureRevision
	case at < v.Compacted:
		return fault.Compacted
	}
	return nil
}

// Range returns the result of a request that was checked. The error is a fault, a failure of
// the table, or ErrOvertaken if the request names no revision.
//
// If the range is large, Range calls admit, unless that is nil, before it does most of the
// work, and returns its error.
func (v View) Range(q *pb.RangeRequest, admit func() error) (Response, error) {
	response, _, err := v.read(q, admit, math.MaxInt64)
	return response, err
}

// OpenRange is Range, but if the pairs have more than most bytes, it does not read them: the response has
// no Pairs, and the caller reads them from the PairReader, which it has to close. Otherwise that is
// nil.
func (v View) OpenRange(q *pb.RangeRequest, admit func() error, most int64) (Response, *PairReader, error) {
	return v.read(q, admit, most)
}

func (v View) read(q *pb.RangeRequest, admit func() error, most int64) (Response, *PairReader, error) {
	if f := v.Check(q.Revision); f != nil {
		return Response{}, nil, f
	}
	if admit != nil && v.many(q) {
		if err := admit(); err != nil {
			return Response{}, nil, err
		}
		admit = nil
	}
	at := v.Revision
	if q.Revision > 0 {
		at = Revision(q.Revision)
	}
	response := Response{Revision: v.Revision}
	rest, err := v.collect(q, at, admit, most, &response)
	if err == nil && Revision(v.store.floor.Load()) > at {
		err = ErrOvertaken
	}
	if err != nil {
		if rest != nil {
			rest.Close()
		}
		if err == ErrOvertaken && q.Revision > 0 {
			err = fault.Compacted
		}
		return Response{}, nil, err
	}
	return response, rest, nil
}

func (v View) collect(q *pb.RangeRequest, at Revision, admit func() error, most int64, response *Response) (*PairReader, error) {
	span := Span{q.Key, q.RangeEnd}
	if q.CountOnly {
		response.Count = int64(v.count(span, at))
		return nil, nil
	}
	if span.one() && !filtered(q) { // the common case: nothing to sort or to filter
		h, exists := v.hitOf(q.Key, at)
		if !exists {
			return nil, nil
		}
		pair, err := v.store.respond(v.store.rows, h, at, q.KeysOnly)
		response.Pairs, response.Count = [][]byte{pair}, 1
		return nil, err
	}
	hits, count := v.hits(q, at)
	if admit != nil && bytesOf(hits, q) > largeBytes {
		if err := admit(); err != nil {
			return nil, err
		}
	}
	response.Count = int64(count)
	response.More = len(hits) < count
	return v.respondWith(hits, q, at, most, response)
}

// respondWith filters, sorts and limits the hits of a range, and reads their pairs as OpenRange does.
func (v View) respondWith(hits []hit, q *pb.RangeRequest, at Revision, most int64, response *Response) (*PairReader, error) {
	target, order := q.SortTarget, q.SortOrder
	if target != pb.RangeRequest_KEY && order == pb.RangeRequest_NONE {
		order = pb.RangeRequest_ASCEND
	}
	limit := int(max(q.Limit, 0))
	if filtered(q) {
		hits = slices.DeleteFunc(hits, func(h hit) bool { return !passes(q, h.version) })
		response.More = false
	}
	if target != pb.RangeRequest_KEY {
		if err := v.sort(hits, at, target, order); err != nil {
			return nil, err
		}
	}
	if limit > 0 && len(hits) > limit {
		hits = hits[:limit]
		response.More = true
	}

	if most < math.MaxInt64 {
		if size := bytesOf(hits, q); size > most {
			return v.store.open(hits, rangeReader{at: at, keysOnly: q.KeysOnly, bulk: size > largeBytes})
		}
	}
	response.Pairs = make([][]byte, len(hits))
	reader := rangeReader{at: at, keysOnly: q.KeysOnly}
	for i, h := range hits {
		var err error
		if len(hits) == 1 { // there is nothing to prefetch
			response.Pairs[i], err = v.store.respond(v.store.rows, h, at, q.KeysOnly)
		} else {
			response.Pairs[i], err = reader.read(v.store, v.store.rows, h)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// visitMax returns the maximum number of keys that a range has to visit; 0 is no limit. It is
// the limit of the request, unless sorting or filters need all keys.
func visitMax(q *pb.RangeRequest) int {
	if q.SortTarget != pb.RangeRequest_KEY || filtered(q) {
		return 0
	}
	return int(max(q.Limit, 0))
}

// hits returns the keys that a range has to visit, and the number of all keys in it.
func (v View) hits(q *pb.RangeRequest, at Revision) ([]hit, int) {
	return v.window(Span{q.Key, q.RangeEnd}, at, visitMax(q), descends(q))
}

// descends reports whether a range returns its keys in descending order.
func descends(q *pb.RangeRequest) bool {
	return q.SortTarget == pb.RangeRequest_KEY && q.SortOrder == pb.RangeRequest_DESCEND
}

func (v View) revisionOf(q *pb.RangeRequest) Revision { return v.revisionAt(q.Revision) }

// Keys returns the number of keys that a range has to visit, or 0 for a single key. The
// revision was checked.
func (v View) Keys(q *pb.RangeRequest) int {
	span := Span{q.Key, q.RangeEnd}
	if span.one() || q.CountOnly {
		return 0
	}
	n := v.count(span, v.revisionOf(q))
	if most := visitMax(q); most > 0 {
		n = min(n, most)
	}
	return n
}

// Bytes returns the size of the pairs that a range has to read, without their values if the
// request has KeysOnly.
func (v View) Bytes(q *pb.RangeRequest) int64 {
	if q.CountOnly {
		return 0
	}
	hits, _ := v.hits(q, v.revisionOf(q))
	return bytesOf(hits, q)
}

func bytesOf(hits []hit, q *pb.RangeRequest) (sum int64) {
	if q.KeysOnly && q.SortTarget != pb.RangeRequest_VALUE {
		for _, h := range hits {
			sum += int64(h.version.metaSize)
		}
		return sum
	}
	for _, h := range hits {
		sum += int64(h.version.size)
	}
	return sum
}

// A range is large if it visits more than LargeKeys keys or reads more than largeBytes.
const (
	LargeKeys  = 10_000
	largeBytes = 16 << 20
)

// Large reports whether a range is large.
func (v View) Large(q *pb.RangeRequest) bool {
	return v.Check(q.Revision) == nil && (v.many(q) || v.Bytes(q) > largeBytes)
}

// many reports whether a range visits more than LargeKeys keys. It takes O(log n).
func (v View) many(q *pb.RangeRequest) bool { return v.VisitsMore(q, LargeKeys) }

// respond returns the pair of a hit as the response contains it.
func (s *Store) respond(rows table.Reader, h hit, at Revision, keysOnly bool) ([]byte, error) {
	if keysOnly {
		return h.meta(), nil
	}
	h.record.mark(markRead)
	return s.loadFrom(rows, h.version, at)
}

func filtered(q *pb.RangeRequest) bool {
	return q.MinModRevision != 0 || q.MaxModRevision != 0 || q.MinCreateRevision != 0 || q.MaxCreateRevision != 0
}

// hit is a key in a range and its version at the revision of the read.
type hit struct {
	record  *record
	version *version
}

// hitOf returns a key with its version, if it exists at a revision.
func (v View) hitOf(key []byte, at Revision) (h hit, exists bool) {
	if h.record = v.store.index.find(key); h.record != nil {
		h.version = v.store.alive(h.record, at)
	}
	return h, h.version != nil
}

// meta returns the pair without its value. It does not read the table.
func (h hit) meta() []byte {
	x := h.version
	if pair := x.cached(); pair != nil {
		return pair[:x.metaSize:x.metaSize]
	}
	return appendMeta(make([]byte, 0, x.metaSize), h.record.key(), x.main, x.meta())
}

func passes(q *pb.RangeRequest, x *version) bool {
	mod, create := int64(x.main), int64(x.meta().create)
	return !((q.MaxModRevision != 0 && mod > q.MaxModRevision) ||
		(q.MinModRevision != 0 && mod < q.MinModRevision) ||
		(q.MaxCreateRevision != 0 && create > q.MaxCreateRevision) ||
		(q.MinCreateRevision != 0 && create < q.MinCreateRevision))
}

// sort sorts hits by another field than the key. Equal ones stay in the order of their keys.
func (v View) sort(hits []hit, at Revision, target pb.RangeRequest_SortTarget, order pb.RangeRequest_SortOrder) error {
	type ranked struct {
		hit
		number int64
		value  []byte
	}
	all := make([]ranked, len(hits))
	for i, h := range hits {
		all[i].hit = h
		switch target {
		case pb.RangeRequest_VERSION:
			all[i].number = h.version.meta().number
		case pb.RangeRequest_CREATE:
			all[i].number = int64(h.version.meta().create)
		case pb.RangeRequest_MOD:
			all[i].number = int64(h.version.main)
		case pb.RangeRequest_VALUE:
			pair, err := v.store.load(h.version, at)
			if err != nil {
				return err
			}
			all[i].value = valueOf(pair, int(h.version.metaSize))
		}
	}
	slices.SortStableFunc(all, func(a, b ranked) int {
		c := cmp.Compare(a.number, b.number)
		if c == 0 {
			c = bytes.Compare(a.value, b.value)
		}
		if order == pb.RangeRequest_DESCEND {
			c = -c
		}
		return c
	})
	for i := range all {
		hits[i] = all[i].hit
	}
	return nil
}

// rootAt returns the root that contains the keys of a revision, if it is still stored.
func (v View) rootAt(at Revision) (node, bool) {
	if at >= v.exactSince {
		return v.root, true
	}
	root, found := v.store.oldRoots.at(at)
	if found {
		v.store.historyHits.Inc()
	} else {
		v.store.historyMisses.Inc()
	}
	return root, found
}

// bounds returns the first rank and the number of keys of a span under a root.
func bounds(root node, span Span) (first, n int) {
	if root == nil {
		return 0, 0
	}
	first = rank(root, string(span.Key))
	if span.open() {
		return first, root.live() - first
	}
	return first, max(0, rank(root, string(span.End))-first)
}

func (v View) count(span Span, at Revision) int {
	keys := v.keysOf(span, at)
	if keys.ranked {
		return keys.n
	}
	if n, known := v.store.pages.count(at, span); known {
		return n
	}
	n := 0
	keys.each(func(*record, *version) bool { n++; return true })
	return n
}

// window returns the first keys of a span at a revision, at most limit of them unless that is
// 0, and the number of all. If last is set, it returns the last keys in descending order.
func (v View) window(span Span, at Revision, limit int, last bool) (hits []hit, count int) {
	if span.one() {
		if h, exists := v.hitOf(span.Key, at); exists {
			return []hit{h}, 1
		}
		return nil, 0
	}
	keys := v.keysOf(span, at)
	if keys.ranked {
		count = keys.n
		if limit > 0 && limit < count {
			keys.n = limit
		}
		if last {
			keys.first += count - keys.n
		}
		if keys.n == 0 {
			return nil, count
		}
		hits = make([]hit, 0, keys.n)
		keys.each(func(r *record, x *version) bool {
			hits = append(hits, hit{r, x})
			return true
		})
	} else if left, known := v.store.pages.count(at, span); known && limit > 0 && !last {
		count = left
		keys.each(func(r *record, x *version) bool {
			hits = append(hits, hit{r, x})
			return len(hits) < limit
		})
	} else {
		keys.each(func(r *record, x *version) bool {
			if limit == 0 || last || count < limit {
				hits = append(hits, hit{r, x})
			}
			count++
			return true
		})
		if last && limit > 0 && count > limit {
			hits = hits[count-limit:]
		}
	}
	if last {
		slices.Reverse(hits)
	} else if !v.unsealed && len(hits) > 0 && len(hits) < count {
		v.store.pages.add(at, hits[len(hits)-1].record.key(), span.End, count-len(hits))
	}
	return hits, count
}

// each calls visit for the keys that exist at the revision of the view.
func (v View) each(span Span, visit func(*record, *version) bool) {
	hits, _ := v.window(span, v.Revision, 0, false)
	for _, h := range hits {
		if !visit(h.record, h.version) {
			return
		}
	}
}
