package member

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestRecentWrites_LeaveMemoryByAge(t *testing.T) {
	t.Parallel()
	o := testOptions(vfs.NewMem(), true, keepAll)
	o.FlushEntries, o.flushInterval, o.recentAge = 1<<30, time.Hour, 20*time.Millisecond
	m, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	const puts = 3
	for i := range puts {
		put := &pb.PutRequest{Key: fmt.Append(nil, i), Value: make([]byte, recentFlushBytes)}
		if _, err := m.Propose(t.Context(), command(t, state.Put, put)); err != nil {
			t.Fatal(err)
		}
	}
	wait.For(t, "the entries to leave memory", func() bool { return m.replica.FirstIndex() > m.replica.LastIndex() })
	wait.For(t, "a flush", func() bool { return m.applied.unflushed.Load() < recentFlushBytes })
	all, err := m.View().Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err != nil || len(all.Pairs) != puts {
		t.Errorf("%d pairs, %v", len(all.Pairs), err)
	}
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}
}
