package member

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// limitedFS reports the free space that a test has set, and delays the deletion of the table's files.
type limitedFS struct {
	vfs.FS
	free     atomic.Uint64
	deferred chan string
}

func (fs *limitedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: fs.free.Load()}, nil
}

func (fs *limitedFS) Remove(name string) error {
	if !strings.HasSuffix(name, ".sst") {
		return fs.FS.Remove(name)
	}
	fs.deferred <- name
	return nil
}

func (fs *limitedFS) RemoveDeferred() {
	for {
		select {
		case name := <-fs.deferred:
			_ = fs.FS.Remove(name)
		default:
			return
		}
	}
}

func TestDefragment_FailsWithoutSpaceAndTheMemberContinues(t *testing.T) {
	synctest.Test(t, testDefragmentWithoutSpace)
}

func testDefragmentWithoutSpace(t *testing.T) {
	// Pebble suspends a failed compaction, which would otherwise displace the defragmentation forever. That works only
	// after the real start of the process, and virtual time begins in 2000.
	time.Sleep(200 * 365 * 24 * time.Hour)

	fs := &limitedFS{FS: vfs.NewMem(), deferred: make(chan string, 10_000)}
	fs.free.Store(1 << 30)
	o := testOptions(fs, true, keepAll)
	o.State.MemtableBytes, o.FlushEntries = 4<<20, 1000
	m, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	defer start(m).shutdown()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	propose := func(kind state.Kind, request proto.Message) {
		t.Helper()
		must(m.propose(t.Context(), state.Command{Kind: kind, Request: request}))
	}
	value := make([]byte, 20_000)
	random := rand.NewChaCha8([32]byte{})
	for i := range 30 {
		_, _ = random.Read(value)
		propose(state.Put, &pb.PutRequest{Key: fmt.Append(nil, i%25), Value: value})
	}
	must(m.Defragment(t.Context()))

	fs.free.Store(floorBytes)
	revision := m.View().Revision
	propose(state.Compact, &pb.CompactionRequest{Revision: int64(revision)})
	must(m.WaitSwept(t.Context(), revision))
	if err := m.Defragment(t.Context()); err == nil || !strings.Contains(err.Error(), "free up to") {
		t.Errorf("a defragmentation without space: %v", err)
	}
	propose(state.DeleteRange, &pb.DeleteRangeRequest{Key: []byte("1")})

	fs.free.Store(1 << 30)
	must(m.scrubber.scrub(t.Context())) // waits for the delayed deletions
	must(m.Defragment(t.Context()))
}
