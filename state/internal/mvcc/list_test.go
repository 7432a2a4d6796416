package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/fault"
)

// uncached returns a store in which every second key has a large value, and no value is in memory.
func uncached(t *testing.T, keys int) *Store {
	s := emptyStore(t)
	b := s.rows.Batch()
	w := s.Begin(batchRows{b})
	for i := range keys {
		w.Put(fmt.Appendf(nil, "%04d", i), bytes.Repeat([]byte{byte(i)}, 10+i%2*largePairBytes), 0)
		w.Seal(nil)
	}
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	s.DropRecent(w.Publish().Revision)
	return s
}

func TestList_EqualsRangeAndCachesOnlySmallValues(t *testing.T) {
	const keys, limit = 100, 60
	s := uncached(t, keys)
	v := s.View()
	q := &pb.RangeRequest{Key: []byte("0"), RangeEnd: []byte("1"), Revision: int64(v.Revision), Limit: limit}
	var got [][]byte
	l := NewList(q, keys)
	for !l.Done() {
		err := l.Read(v, func(pair []byte) bool {
			got = append(got, bytes.Clone(pair))
			return len(got)%7 != 0
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range limit {
		if cached := s.index.find(fmt.Appendf(nil, "%04d", i)).head.Load().cached() != nil; cached != (i%2 == 0) {
			t.Errorf("key %d is cached: %t", i, cached)
		}
	}
	if left, _ := s.pages.count(v.Revision, Span{[]byte("0059\x00"), q.RangeEnd}); left != keys-limit || !l.More() {
		t.Errorf("%d keys are known to be left, more: %t", left, l.More())
	}
	want, err := v.Range(q, nil)
	if err != nil || !slices.EqualFunc(got, want.Pairs, bytes.Equal) {
		t.Errorf("%d pairs differ from the %d of the range; %v", len(got), len(want.Pairs), err)
	}
}

func TestList_FailsIfASweepOvertakesIt(t *testing.T) {
	const keys = 10
	s := uncached(t, keys)
	v := s.View()
	l := NewList(&pb.RangeRequest{Key: []byte("0"), RangeEnd: []byte("1"), Revision: int64(v.Revision)}, keys)
	if err := l.Read(v, func([]byte) bool { return false }); err != nil {
		t.Fatal(err)
	}
	b := s.rows.Batch()
	w := s.Begin(batchRows{b})
	for _, key := range []string{"0005", "0009"} {
		w.Delete(key)
		w.Seal(nil)
	}
	w.Compact(v.Revision + 2)
	err := b.Commit()
	w.Publish()
	for more := true; more && err == nil; {
		more, err = s.Sweep(v.Revision+2, 100)
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Read(v, func([]byte) bool { return true }); !errors.Is(err, fault.Compacted) {
		t.Errorf("the rest of the list: %v", err)
	}
}
