package peer

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// cutSnapshots breaks the next connections that carry a snapshot, each after passing as many bytes.
// It returns how many are left.
func (x *proxy) cutSnapshots(count int, after int64) (left func() int) {
	var mu sync.Mutex
	isSnapshot := map[int]bool{} // by connection
	x.set(func(conn int, at int64, p []byte) bool {
		mu.Lock()
		defer mu.Unlock()
		if at == 0 && len(p) > 20 && p[20] == uint8(Snapshot) {
			isSnapshot[conn] = true
		}
		if !isSnapshot[conn] || count == 0 || at < after {
			return true
		}
		count--
		return false
	})
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return count
	}
}

// counted counts how often the node writes its snapshot.
func counted(calls *atomic.Int64) func(*Options) {
	return func(o *Options) {
		write := o.WriteSnapshot
		o.WriteSnapshot = func(ctx context.Context, index uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
			calls.Add(1)
			return write(ctx, index, w)
		}
	}
}

// sendUntilTaken sends a snapshot again while it fails, as raft does.
func sendUntilTaken(a, b *node) {
	for {
		a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
		if a.snapshotEnd() {
			return
		}
	}
}

func TestSnapshot_ContinuesAfterBrokenConnections(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const size, cuts = 8<<20 + 17, 5
		var calls atomic.Int64
		a, b := w.start(1, machine(70, size), counted(&calls)), w.start(2)
		x := behind(t, a, b)
		connected(t, a, b)
		left := x.cutSnapshots(cuts, 3<<19)
		sendUntilTaken(a, b)
		if left() > 0 {
			t.Fatalf("%d connections were not cut", left())
		}
		b.next()
		got, err := os.ReadFile(<-b.files)
		must(t, err)
		if !bytes.Equal(got, pattern(size)) {
			t.Error("the data differs")
		}
		if n := calls.Load(); n != 1 {
			t.Errorf("%d snapshots were made", n)
		}
		// A cut costs at most the chunk that it has interrupted.
		received := b.p.metrics.receivedBytes.With("1").Value()
		if received > size+(cuts+1)*(chunkBytes+readBufferBytes) {
			t.Errorf("the member received %d bytes for a snapshot of %d", received, size)
		}
		t.Logf("%d bytes sent and %d received for a snapshot of %d", a.p.metrics.sentBytes.With("2").Value(), received, size)
	})
}

// interrupted breaks a snapshot of a in the middle, and all further connections until the returned function is called.
func interrupted(t *testing.T, a, b *node, after int64) (reconnect func()) {
	t.Helper()
	x := behind(t, a, b)
	connected(t, a, b)
	left := x.cutSnapshots(1, after)
	f := *x.meddle.Load()
	x.set(func(conn int, at int64, p []byte) bool { return left() > 0 && f(conn, at, p) })
	a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
	wait.For(t, "the connection is cut", func() bool { return left() == 0 })
	return func() { x.set(func(int, int64, []byte) bool { return true }) }
}

func pausing(d time.Duration) func(*Options) { return func(o *Options) { o.SnapshotPause = d } }

func TestInterruptedSnapshot_IsRemovedByReceiver(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const size = unconfirmedMax + 4<<20
		a, b := w.start(1, machine(70, size)), w.start(2, pausing(time.Millisecond))
		reconnect := interrupted(t, a, b, size-1<<20)
		wait.For(t, "nothing is left of it", func() bool { f, _ := os.ReadDir(b.dir); return len(f) == 0 })
		if n := b.p.metrics.snapshotReceiveFailures.With("1").Value(); n != 1 {
			t.Errorf("%d failures are counted", n)
		}
		reconnect()
		if a.snapshotEnd() || !strings.Contains(a.log.String(), "restarts") {
			t.Errorf("the sender does not notice that the receiver has lost its part:\n%s", a.log)
		}
		sendUntilTaken(a, b)
		wantFiles(t, b.dir, SnapshotFile(metadata(70)))
	})
}

func TestInterruptedSnapshot_IsGivenUpBySender(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1, machine(70, 4<<20), pausing(time.Millisecond)), w.start(2)
		reconnect := interrupted(t, a, b, 2<<20)
		if a.snapshotEnd() || !strings.Contains(a.log.String(), "restarts") {
			t.Errorf("the sender waits for ever:\n%s", a.log)
		}
		reconnect()
		sendUntilTaken(a, b)
		wantFiles(t, b.dir, SnapshotFile(metadata(70)))
		if !strings.Contains(b.log.String(), "another one has begun") {
			t.Errorf("the receiver does not say what became of its part:\n%s", b.log)
		}
	})
}

func TestInterruptedSnapshot_IsKeptWhenAnOlderOneArrives(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		p := w.start(1).p
		s := &p.acceptor.snapshot
		term := func(n uint64) *pb.Message { return &pb.Message{Term: &n} }
		s.keep(p.newPartialSnapshot(term(6), 1), time.Hour)
		if s.acquire(&incomingSnapshot{term: 5}) == nil {
			t.Error("a snapshot of an older term is received instead")
		}
		if err := s.acquire(&incomingSnapshot{term: 6}); err != nil {
			t.Errorf("it cannot be continued: %v", err)
		}
	})
}

func TestInterruptedSnapshot_EndsWithLeadership(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var leader atomic.Uint64
		a, b := w.start(1, machine(70, 4<<20), func(o *Options) { o.Leader = leader.Load }), w.start(2)
		interrupted(t, a, b, 2<<20)
		leader.Store(2)
		if a.snapshotEnd() || !strings.Contains(a.log.String(), "leads now") {
			t.Errorf("the sender does not give up:\n%s", a.log)
		}
	})
}

// The connection breaks while the receiver stores the snapshot, so the answer is lost.
func TestStoredSnapshot_IsNotSentAgain(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var calls atomic.Int64
		storing, proceed := make(chan struct{}), make(chan struct{})
		a := w.start(1, machine(70, 1<<20), counted(&calls))
		b := w.start(2, func(o *Options) {
			received := o.SnapshotReceived
			o.SnapshotReceived = func(m *pb.Message) error {
				close(storing)
				<-proceed
				return received(m)
			}
		})
		x := behind(t, a, b)
		a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
		<-storing
		x.cut()
		wait.For(t, "the sender notices it", func() bool { return strings.Contains(a.log.String(), "lost the connection") })
		close(proceed)
		if !a.snapshotEnd() {
			t.Errorf("the snapshot is reported as lost:\n%s", a.log)
		}
		if calls.Load() != 1 || len(b.files) != 1 {
			t.Errorf("%d snapshots were made, %d received", calls.Load(), len(b.files))
		}
	})
}
