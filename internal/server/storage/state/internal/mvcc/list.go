package mvcc

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// List reads a range in key order, a piece at a time. Between two pieces it holds only its position, so its client may
// pause for any time. Unlike a PairReader, it fails if a sweep overtakes it.
type List struct {
	rest   Span
	left   int64 // pairs that remain to be read
	beyond int64 // keys after those, which the limit cuts off
	reader rangeReader
}

// NewList returns the list for a request that names its revision, and has neither filters nor another order. count is the
// number of keys in its range.
func NewList(q *pb.RangeRequest, count int64) *List {
	l := &List{
		rest: Span{q.Key, q.RangeEnd}, left: count,
		reader: rangeReader{at: Revision(q.Revision), keysOnly: q.KeysOnly, bulk: true},
	}
	if 0 < q.Limit && q.Limit < count {
		l.left, l.beyond = q.Limit, count-q.Limit
	}
	return l
}

// Done reports whether all pairs were read.
func (l *List) Done() bool { return l.left == 0 }

// More reports whether the limit cuts off keys.
func (l *List) More() bool { return l.beyond > 0 }

// Read calls visit for the next pairs until it returns false, or the list is done. A pair is valid until visit returns.
// After a failure of the table, Read can continue with another view.
func (l *List) Read(v View, visit func(pair []byte) bool) (err error) {
	at := l.reader.at
	if l.Done() {
		return nil
	}
	if f := v.Check(int64(at)); f != nil {
		return f
	}
	var last *record
	v.keysOf(l.rest, at).each(func(r *record, x *version) bool {
		var pair []byte
		if pair, err = l.reader.read(v.store, v.store.rows, hit{r, x}); err != nil {
			return false
		}
		last = r
		l.left--
		return visit(pair) && !l.Done()
	})
	// Keys that were counted also disappear if the history is replaced by a new copy of a followed cluster.
	if Revision(v.store.floor.Load()) > at || (last == nil && err == nil) {
		return fault.Compacted
	}
	if last == nil {
		return err
	}
	l.rest.Key = append([]byte(last.key()), 0)
	if l.Done() && l.More() {
		v.store.pages.add(at, last.key(), l.rest.End, int(l.beyond))
	}
	return err
}
