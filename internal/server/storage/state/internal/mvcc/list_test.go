package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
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

// A traversal that looks at the record of a deleted key would find it alive here, and return it. So the results show
// that no kind of list spends time on such records, before, within or after its page.
func TestLists_DoNotVisitDeletedKeys(t *testing.T) {
	const keys = 3000
	want := []string{"1000", "1001", "2000"}
	s := emptyStore(t)
	b := s.rows.Batch()
	w := s.Begin(batchRows{b})
	var deleted []string
	for i := range keys {
		key := fmt.Sprintf("%04d", i)
		w.Put([]byte(key), nil, 0)
		if !slices.Contains(want, key) {
			deleted = append(deleted, key)
		}
	}
	w.Seal(nil)
	for _, key := range deleted {
		w.Delete(key)
	}
	w.Seal(nil)
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	v := w.Publish()
	for _, key := range deleted {
		s.index.find([]byte(key)).head.Load().deleted = false
	}

	keyOf := func(pair []byte) string {
		f, err := parsePair(pair)
		if err != nil {
			t.Fatal(err)
		}
		return string(f.key)
	}
	got := map[string][]string{}
	span := Span{[]byte("0"), []byte("3")}
	q := &pb.RangeRequest{Key: span.Key, RangeEnd: span.End, Revision: int64(v.Revision), KeysOnly: true}
	for l := NewList(q, int64(len(want))); !l.Done(); {
		err := l.Read(v, func(pair []byte) bool {
			got["List"] = append(got["List"], keyOf(pair))
			return false
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	response, err := v.Range(q, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, pair := range response.Pairs {
		got["Range"] = append(got["Range"], keyOf(pair))
	}
	for key := range v.Ascend("0", "3") {
		got["Ascend"] = append(got["Ascend"], key)
	}
	for key := range v.Each(span) {
		got["Each"] = append(got["Each"], string(key))
	}
	for _, kind := range []string{"List", "Range", "Ascend", "Each"} {
		if !slices.Equal(got[kind], want) {
			t.Errorf("%s has visited %d keys, beginning with %q", kind, len(got[kind]), got[kind][:min(3, len(got[kind]))])
		}
	}
}
