package member

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// observedFS calls a function in each measurement of its free space.
type observedFS struct {
	limitedFS
	measuring func()
}

func (fs *observedFS) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if fs.measuring != nil {
		fs.measuring()
	}
	return fs.limitedFS.GetDiskUsage(dir)
}

// openWithRoom returns the disks of a member with 20 MiB of room. The member does not run, so it measures nothing.
func openWithRoom(t *testing.T) (*disks, *observedFS) {
	fs := &observedFS{limitedFS: limitedFS{FS: vfs.NewMem(), deferred: make(chan string, 10)}}
	fs.free.Store(20 << 20)
	m, err := Open(testOptions(fs, true, keepAll))
	check(t, err)
	t.Cleanup(func() { check(t, m.Close()) })
	return m.disks, fs
}

func admitProposal(t *testing.T, d *disks, bytes int) {
	t.Helper()
	if !d.admit(&raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, bytes)}}}) {
		t.Fatal("the proposal was dropped")
	}
}

func TestRoom_ShrinksWithACompactionBeforeTheNextMeasurement(t *testing.T) {
	d, fs := openWithRoom(t)
	fs.free.Store(8 << 20) // The compaction has written 12 MiB.
	check(t, d.budget.await(1<<20))
	if room := d.room(); room != 7<<20 {
		t.Errorf("the room is %d bytes, want 7 MiB", room)
	}
}

func TestRoom_OfAcceptedEntriesIsWithheldFromCompactions(t *testing.T) {
	d, _ := openWithRoom(t)
	check(t, d.budget.claim(8<<20))
	admitProposal(t, d, 5<<20)
	if err := d.budget.claim(8 << 20); !errors.Is(err, state.ErrNoRoom) {
		t.Errorf("a claim of the space that the entries need: %v", err)
	}
}

func TestRoom_DoesNotGrowDuringAMeasurement(t *testing.T) {
	d, fs := openWithRoom(t)
	admitProposal(t, d, 5<<20)
	var during []int64
	fs.measuring = func() { during = append(during, d.room()) }
	d.measure()
	if len(during) == 0 || during[0] != 10<<20 {
		t.Errorf("during the measurement, the room was %d bytes, want 10 MiB", during)
	}
}
