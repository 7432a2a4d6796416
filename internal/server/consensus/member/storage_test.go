package member

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// beforeChanges returns a file system in memory that calls f before each change.
func beforeChanges(f func()) vfs.FS {
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose {
			f()
		}
		return nil
	}))
}

func TestQuietStore_IsFlushedByTimeWithoutPilingUpFiles(t *testing.T) {
	synctest.Test(t, testQuietStore)
}

func testQuietStore(t *testing.T) {
	var changes atomic.Int64
	o := testOptions(beforeChanges(func() { changes.Add(1) }), true, keepFew)
	o.FlushEntries, o.flushInterval = 1<<30, 5*time.Millisecond
	m, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	const puts = 20
	for i := range puts {
		if _, err := m.Propose(t.Context(), command(t, state.Put, &pb.PutRequest{Key: fmt.Append(nil, i)})); err != nil {
			t.Fatal(err)
		}
		wait.For(t, "a flush", func() bool {
			applied, durable := m.machine.Applied()
			return applied == durable
		})
	}
	wait.For(t, "the small files to be merged", func() bool {
		files, err := m.machine.Files()
		return err == nil && len(files) <= 4
	})
	wait.For(t, "an idle store to write nothing", func() bool {
		before := changes.Load()
		time.Sleep(40 * o.flushInterval)
		return changes.Load() == before
	})
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}

	o.Fresh = false
	if m, err = Open(o); err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	all, err := m.View().Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err != nil || len(all.Pairs) != puts {
		t.Errorf("after a restart: %+v, %v", all, err)
	}
}

func TestRun_ReturnsAlthoughTheDiskHangs(t *testing.T) {
	t.Parallel()
	var hangs atomic.Bool
	o := testOptions(beforeChanges(func() {
		if hangs.Load() {
			<-t.Context().Done()
		}
	}), true, keepFew)
	o.FlushEntries, o.stopTimeout = 1<<30, 50*time.Millisecond
	m, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	if _, err := m.Propose(t.Context(), command(t, state.Put, &pb.PutRequest{Key: []byte("a")})); err != nil {
		t.Fatal(err)
	}
	hangs.Store(true)
	r.stop()
	if err := waitFor(r.done); err == nil || !strings.Contains(err.Error(), "did not stop within") {
		t.Errorf("Run returned %v", err)
	}
}
