package mvcc

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// listed is a store with n keys, and the revision at which a client begins to list them. Afterwards, keys were
// created and deleted, and the root of that revision is gone.
func listed(t testing.TB, n int) (*Store, Revision) {
	s := emptyStore(t)
	write := func(from, to int, change func(w *Writer, key string)) {
		w := s.Begin(noRows{})
		for i := from; i < to; i++ {
			change(w, fmt.Sprintf("/pods/%07d", i))
			w.Seal(nil)
		}
		w.Publish()
	}
	put := func(w *Writer, key string) { w.Put([]byte(key), []byte("value"), 0) }
	remove := func(w *Writer, key string) { w.Delete(key) }
	write(0, n, put)
	at := s.View().Revision
	for i := range 10 {
		write(i, i+1, remove)
		write(n+i, n+i+1, put)
	}
	s.oldRoots.push(&oldRoot{}, -1) // drops all others, as thousands of changes do
	if _, known := s.View().rootAt(at); known {
		t.Fatalf("the root of revision %d is still stored", at)
	}
	return s, at
}

func TestPages_OfAnOldRevision(t *testing.T) {
	const n, limit = 3000, 70
	s, at := listed(t, n)
	q := &pb.RangeRequest{Key: []byte("/pods/"), RangeEnd: []byte("/pods0"), Revision: int64(at), Limit: limit, KeysOnly: true}
	for read := 0; ; {
		v := s.View()
		if known := !v.many(q); read > 0 && !known {
			t.Errorf("after %d keys, the next page counts as a large read", read)
		}
		response, err := v.Range(q, nil)
		if err != nil {
			t.Fatal(err)
		}
		if response.Count != int64(n-read) || response.More != (read+len(response.Pairs) < n) || len(response.Pairs) != min(limit, n-read) {
			t.Fatalf("after %d keys: %d keys of %d, more: %v", read, len(response.Pairs), response.Count, response.More)
		}
		read += len(response.Pairs)
		if !response.More {
			break
		}
		last := fmt.Sprintf("/pods/%07d", read-1)
		q.Key = []byte(last + "\x00")
		if left, known := s.pages.count(at, Span{q.Key, q.RangeEnd}); !known || left != n-read {
			t.Fatalf("behind %s, %d keys are known to be left (%v), want %d", last, left, known, n-read)
		}
	}
}

// BenchmarkPages_OfAnOldRevision reads pages of 500 keys as a client that began long ago.
func BenchmarkPages_OfAnOldRevision(b *testing.B) {
	const n = 200_000
	s, at := listed(b, n)
	q := &pb.RangeRequest{Key: []byte("/pods/"), RangeEnd: []byte("/pods0"), Revision: int64(at), Limit: 500, KeysOnly: true}
	if _, err := s.View().Range(q, nil); err != nil {
		b.Fatal(err)
	}
	for read := 0; b.Loop(); {
		if read += 500; read >= n-500 {
			read = 500
		}
		q.Key = fmt.Appendf(nil, "/pods/%07d\x00", read-1)
		if _, err := s.View().Range(q, nil); err != nil {
			b.Fatal(err)
		}
	}
}
