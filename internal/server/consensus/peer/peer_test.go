package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv/leak"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestMain(m *testing.M) { leak.Main(m) }

const cluster = 0xc1

// timeout is for operations that take no time on an idle machine.
const timeout = time.Minute

// node is a member in a test.
type node struct {
	network
	p        *Peers
	url      string
	dir      string
	messages chan *pb.Message
	files    chan string
	sent     chan bool // snapshots, as they ended
	lost     chan uint64
	removed  chan struct{}
	stop     func()
	log      *lines
}

// lines is a log that tests can read.
type lines struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

func options() Options {
	return Options{
		Cluster: cluster, Incarnation: 1, Version: "3.7.3",
		DialTimeout: timeout, ReadTimeout: timeout, WriteTimeout: timeout,
		PingInterval: 250 * time.Millisecond, DrainTime: timeout,
		BackoffMin: 5 * time.Millisecond, BackoffMax: 50 * time.Millisecond,
	}
}

func (w network) startOn(l net.Listener, id uint64, change ...func(*Options)) *node {
	t := w.t
	t.Helper()
	n := &node{
		network: w, url: "http://" + l.Addr().String(), dir: t.TempDir(), log: &lines{},
		messages: make(chan *pb.Message, 1<<14), files: make(chan string, 100),
		sent: make(chan bool, 100), lost: make(chan uint64, 100), removed: make(chan struct{}, 1),
	}
	o := options()
	o.ID, o.Dir, o.Dial = id, n.dir, w.dialURL
	o.Deliver = func(m *pb.Message) { n.messages <- m }
	o.Unreachable = func(id uint64) {
		select {
		case n.lost <- id:
		default:
		}
	}
	o.SnapshotSent = func(_ uint64, ok bool) { n.sent <- ok }
	o.SnapshotReceived = func(m *pb.Message) error {
		n.files <- filepath.Join(n.dir, SnapshotFile(m.GetSnapshot().GetMetadata()))
		n.messages <- m
		return nil
	}
	o.RemovalReported = func() {
		select {
		case n.removed <- struct{}{}:
		default:
		}
	}
	o.Logger = slog.New(slog.NewTextHandler(n.log, nil))
	o.Metrics = new(metric.Registry)
	for _, c := range change {
		c(&o)
	}
	var err error
	n.p, err = New(o)
	must(t, err)
	if o.Dir != "" {
		receiveFiles(n.p)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.p.Run(ctx, l) }()
	n.stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-done:
			must(t, err)
		case <-time.After(timeout):
			t.Errorf("member %d does not stop", id)
		}
	})
	t.Cleanup(n.stop)
	return n
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func nap() { <-time.After(time.Millisecond) }

func (n *node) id() uint64 { return n.p.o.ID }

// meet makes all nodes members of one cluster.
func meet(nodes ...*node) {
	var all []Member
	for _, n := range nodes {
		all = append(all, Member{n.id(), []string{n.url}})
	}
	for _, n := range nodes {
		n.p.SetMembership(Membership{Index: 1, Members: all})
	}
}

func connected(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, a := range nodes {
		for _, b := range nodes {
			wait.For(t, fmt.Sprintf("%d connected to %d: %v", a.id(), b.id(), a.p.Status()), func() bool {
				return a.p.Connected(b.id()) && a.p.logUp(b.id())
			})
		}
	}
}

// logUp reports whether channel Log is connected. Before that, a failed attempt to connect would drop its queue.
func (p *Peers) logUp(id uint64) bool {
	m := (*p.members.Load())[id]
	if m == nil {
		return id == p.o.ID
	}
	return p.metrics.sentBytes.With(hex(id)).Value() > 0 && m.senders[1].isConnected()
}

func (l *sender) isConnected() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.conn != nil
}

func message(t pb.MessageType, from, to *node, index uint64, entry []byte) *pb.Message {
	m := &pb.Message{Type: t.Enum(), From: proto.Uint64(from.id()), To: proto.Uint64(to.id()), Term: proto.Uint64(1), Index: &index}
	if entry != nil {
		m.Entries = []*pb.Entry{{Term: proto.Uint64(1), Index: &index, Data: entry}}
	}
	return m
}

// removalReported waits until another member reports the removal of n, and
// returns its ID.
func (n *node) removalReported() uint64 {
	<-n.removed
	for _, s := range n.p.Status() {
		if s.ReportsRemoval {
			return s.ID
		}
	}
	return 0
}

func (n *node) next() *pb.Message {
	n.t.Helper()
	select {
	case m := <-n.messages:
		return m
	case <-time.After(timeout):
		n.t.Fatalf("member %d gets nothing\n%s", n.id(), n.log)
		return nil
	}
}

func TestMessages_ArriveInOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		meet(a, b)
		connected(t, a, b)
		const count = 3000
		go func() {
			for i := range uint64(count) {
				a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, i, bytes.Repeat([]byte{byte(i)}, int(i%500)))})
				if i%2 == 0 {
					a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, i, nil)})
				}
			}
		}()
		next := map[pb.MessageType]uint64{}
		for range count + count/2 {
			m := b.next()
			if m.GetIndex() != next[m.GetType()] {
				t.Fatalf("%s %d arrives, want %d", m.GetType(), m.GetIndex(), next[m.GetType()])
			}
			next[m.GetType()]++
			if m.GetType() == pb.MsgHeartbeat {
				next[m.GetType()]++
			} else if want := bytes.Repeat([]byte{byte(m.GetIndex())}, int(m.GetIndex()%500)); !bytes.Equal(m.Entries[0].Data, want) {
				t.Fatalf("entry %d is %x", m.GetIndex(), m.Entries[0].Data)
			}
		}
		wait.For(t, "a round trip is known", func() bool { return a.p.Status()[0].RoundTrip > 0 })
		s := a.p.Status()[0]
		if s.ID != 2 || s.Version != "3.7.3" || s.Active.IsZero() || s.Err != nil || s.ClockAhead.Abs() > s.RoundTrip {
			t.Errorf("status: %+v", s)
		}
	})
}

func TestCalls(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1, func(o *Options) { o.CallsMax = 4 }), w.start(2)
		entered, release := make(chan struct{}, 10), make(chan struct{})
		left := make(chan time.Duration, 10) // until the deadline of a call
		a.p.Handle("echo", func(_ context.Context, from uint64, body []byte) ([]byte, error) {
			return fmt.Appendf(nil, "%d: %s", from, body), nil
		})
		a.p.Handle("refuse", func(context.Context, uint64, []byte) ([]byte, error) {
			return nil, fmt.Errorf("wrapped: %w", fault.LeaseNotFound)
		})
		a.p.Handle("newer", func(context.Context, uint64, []byte) ([]byte, error) {
			return nil, &fault.Fault{Code: fault.NotFound, Text: "of tomorrow"}
		})
		a.p.Handle("fail", func(context.Context, uint64, []byte) ([]byte, error) { return nil, errors.New("disk on fire") })
		a.p.Handle("deadline", func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
			end, _ := ctx.Deadline()
			left <- time.Until(end)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		a.p.Handle("wait", func(ctx context.Context, _ uint64, _ []byte) ([]byte, error) {
			entered <- struct{}{}
			select {
			case <-release:
				return nil, nil
			case <-ctx.Done():
				entered <- struct{}{}
				return nil, ctx.Err()
			}
		})
		meet(a, b)
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()

		got, err := b.p.Call(ctx, 1, "echo", []byte("hi"))
		if err != nil || string(got) != "2: hi" {
			t.Errorf("echo: %q, %v", got, err)
		}
		if _, err = b.p.Call(ctx, 1, "refuse", nil); err != fault.LeaseNotFound {
			t.Errorf("a refusal: %v", err)
		}
		if _, err = b.p.Call(ctx, 1, "newer", nil); fault.Of(err) == nil || fault.Of(err).Code != fault.NotFound || err.Error() != "of tomorrow" {
			t.Errorf("a refusal of tomorrow: %v", err)
		}
		if _, err = b.p.Call(ctx, 1, "fail", nil); err == nil || fault.Of(err) != nil || errors.Is(err, errUnreachable) {
			t.Errorf("a failure: %v", err)
		}
		if _, err = b.p.Call(ctx, 1, "nonsense", nil); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("an unknown method: %v", err)
		}
		if _, err = b.p.Call(ctx, 9, "echo", nil); !errors.Is(err, errUnreachable) {
			t.Errorf("a call to an unknown member: %v", err)
		}

		// The handler's context ends with the caller's, by deadline and by
		// cancellation.
		const limit = 50 * time.Millisecond
		short, cancelShort := context.WithTimeout(ctx, limit)
		defer cancelShort()
		if _, err = b.p.Call(short, 1, "deadline", nil); err == nil {
			t.Error("a call outlives its deadline")
		}
		if rest := <-left; rest > limit {
			t.Errorf("a call that ends in %v may take %v", limit, rest)
		}
		quit, cancelQuit := context.WithCancel(context.Background()) // without a deadline
		go func() { <-entered; cancelQuit() }()
		if _, err = b.p.Call(quit, 1, "wait", nil); !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled call: %v", err)
		}
		select {
		case <-entered:
		case <-ctx.Done():
			t.Fatal("the handler of a canceled call continues")
		}

		// CallsMax is 4.
		errs := make(chan error, 10)
		for range 4 {
			go func() { _, err := b.p.Call(ctx, 1, "wait", nil); errs <- err }()
			<-entered
		}
		if _, err = b.p.Call(ctx, 1, "wait", nil); err != fault.TooManyRequests {
			t.Errorf("the fifth: %v", err)
		}
		close(release)
		for range 4 {
			must(t, <-errs)
		}

		// A call that is running when the connection ends may have been executed.
		gone := make(chan struct{})
		a.p.Handle("leave", func(context.Context, uint64, []byte) ([]byte, error) {
			go a.stop()
			<-gone
			return nil, nil
		})
		if _, err = b.p.Call(ctx, 1, "leave", nil); !errors.Is(err, ErrLost) || errors.Is(err, errUnreachable) {
			t.Errorf("a call that was cut: %v", err)
		}
		close(gone)
		a.stop()
		wait.For(t, "calls fail at once", func() bool {
			_, err := b.p.Call(ctx, 1, "echo", nil)
			return errors.Is(err, errUnreachable)
		})
	})
}

// machine makes the node send snapshots of n bytes.
func machine(index uint64, n int) func(*Options) {
	return func(o *Options) {
		o.WriteSnapshot = func(_ context.Context, _ uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
			if _, err := w.Write(pattern(n)); err != nil {
				return nil, err
			}
			return metadata(index), nil
		}
	}
}

func metadata(index uint64) *pb.SnapshotMetadata {
	return &pb.SnapshotMetadata{Index: &index, Term: proto.Uint64(3), ConfState: &pb.ConfState{Voters: []uint64{1, 2}}}
}

// pattern returns data that cannot be compressed, so that its size is also that on the network.
func pattern(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

func snapshot(from, to *node, term, index uint64) *pb.Message {
	m := message(pb.MsgSnap, from, to, 0, nil)
	m.Term = &term
	m.Snapshot = &pb.Snapshot{Metadata: metadata(index)}
	return m
}

func (n *node) snapshotEnd() bool {
	n.t.Helper()
	select {
	case ok := <-n.sent:
		return ok
	case <-time.After(timeout):
		n.t.Fatalf("the snapshot never ends\n%s", n.log)
		return false
	}
}

func TestSnapshot(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const size = 1<<20 + 17
		a, b := w.start(1, machine(70, size)), w.start(2)
		meet(a, b)
		a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
		m := b.next()
		file := <-b.files
		if !a.snapshotEnd() {
			t.Fatal(a.log)
		}
		if meta := m.GetSnapshot().GetMetadata(); m.GetTerm() != 5 || meta.GetIndex() != 70 || meta.GetTerm() != 3 || len(meta.GetConfState().GetVoters()) != 2 {
			t.Errorf("the message says %v", m)
		} else if file != filepath.Join(b.dir, SnapshotFile(meta)) {
			t.Errorf("the file is %s", file)
		}
		got, err := os.ReadFile(file)
		must(t, err)
		if !bytes.Equal(got, pattern(size)) {
			t.Error("the data differs")
		}
		wantFiles(t, b.dir, filepath.Base(file))
	})
}

func wantFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	files, err := os.ReadDir(dir)
	must(t, err)
	var got []string
	for _, f := range files {
		got = append(got, f.Name())
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("files %v, want %v", got, want)
	}
}

// As in etcd, the metric of a single member is 1.
func TestKnownMetric_CountsThisMember(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a := w.start(1)
		a.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1}}})
		known := map[string]int64{}
		a.p.metrics.known.Each(func(labels []string, g *metric.Gauge) { known[strings.Join(labels, " ")] = g.Value() })
		if len(known) != 1 || known["1 1"] != 1 {
			t.Errorf("known: %v", known)
		}
	})
}
