package mvcc

import (
	"bytes"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
	"github.com/kvorum/kvorum/internal/system/ring"
	"github.com/kvorum/kvorum/internal/testenv"
)

type batchRows struct{ table.Batch }

func (b batchRows) Append(key, head, tail []byte) { b.Set(key, append(bytes.Clone(head), tail...)) }

func TestDropRecent_KeepsOnlyNewerAndReadPairs(t *testing.T) {
	testenv.SingleGoroutine(t)
	const keys, newer = 3000, 10
	s, value := emptyStore(t), bytes.Repeat([]byte("v"), 100)
	key := func(i int) []byte { return fmt.Appendf(nil, "%04d", i) }
	var view View
	for i := range keys {
		b := s.rows.Batch()
		w := s.Begin(batchRows{b})
		w.Put(key(i), value, 0)
		w.Seal(nil)
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		view = w.Publish()
	}
	cached := func() (n int) {
		for i := range keys {
			if s.index.find(key(i)).head.Load().cached() != nil {
				n++
			}
		}
		return n
	}
	read := func(q *pb.RangeRequest, want int) {
		t.Helper()
		r, err := view.Range(q, nil)
		if err != nil || len(r.Pairs) != want || !bytes.HasSuffix(r.Pairs[0], value) {
			t.Fatalf("%v: %d pairs, want %d; %v", q, len(r.Pairs), want, err)
		}
	}
	read(&pb.RangeRequest{Key: key(7)}, 1)
	if n := cached(); n != keys {
		t.Fatalf("%d of %d pairs are cached after a burst", n, keys)
	}

	for range 10 { // each call halves the capacity
		s.DropRecent(view.Revision - newer)
	}
	if n, capacity := cached(), s.writer.recent.writes.Cap(); n != newer+1 || capacity != ring.CapMin {
		t.Errorf("%d pairs are cached, with a capacity of %d", n, capacity)
	}
	if roots := s.oldRoots.next.Load() - s.oldRoots.first.Load(); roots != newer {
		t.Errorf("%d old roots remain", roots)
	}
	read(&pb.RangeRequest{Key: key(0), RangeEnd: []byte{0}}, keys)
	read(&pb.RangeRequest{Key: key(0), RangeEnd: []byte{0}, Revision: int64(view.Revision) - 1000}, keys-1000)
}

func TestPrevious_IsCachedOnlyWhileItsEventIsRecent(t *testing.T) {
	s := emptyStore(t)
	put := func(value string) Event {
		b := s.rows.Batch()
		w := s.Begin(batchRows{b})
		w.Put([]byte("key"), []byte(value), 0)
		events := w.Seal(nil)
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		w.Publish()
		return events[0]
	}
	s.DropRecent(put("old").Revision)
	e := put("new")
	shared := func() bool {
		var pairs [2][]byte
		for i := range pairs {
			var err error
			pairs[i], err = s.View().Previous(e)
			if err != nil || !bytes.HasSuffix(pairs[i], []byte("old")) {
				t.Fatalf("the previous pair is %q: %v", pairs[i], err)
			}
		}
		return &pairs[0][0] == &pairs[1][0]
	}

	if !shared() {
		t.Error("two watchers of a new event have each read the previous pair")
	}
	s.DropRecent(e.Revision)
	if shared() || s.cachedBytes.Load() != 0 {
		t.Errorf("%d bytes are cached for an old event", s.cachedBytes.Load())
	}
}
