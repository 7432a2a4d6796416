package merge

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestLargeRevision_CancelsOnlyItsWatchers(t *testing.T) {
	f := newFront(t, WatchOptions{Limit: 10_000})
	all, one := f.open(), f.open()
	all.watch(&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("b")})
	one.watch(&pb.WatchCreateRequest{Key: []byte("a0")})
	put := func(n int) int64 {
		keys := make([]string, n)
		for i := range keys {
			keys[i] = fmt.Sprint("a", i)
		}
		return f.s.put(keys...)
	}
	one.wantEvent("a0", put(10))
	if m := all.next(); len(m.Events) != 10 || m.Fragment {
		t.Fatalf("a revision that fits: %v", m)
	}
	one.wantEvent("a0", put(100))
	if m := all.next(); !m.Canceled || m.CancelReason != tooLarge || len(m.Events) > 0 {
		t.Fatalf("a revision that does not fit: %v", m)
	}
	one.wantEvent("a0", put(1))
	f.wantUpstream(1, 1)
}
