package peer

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// proxy forwards connections to a member and can disturb them.
type proxy struct {
	network
	url     string
	l       net.Listener
	target  string
	running sync.WaitGroup
	thawed  atomic.Pointer[chan struct{}] // while set and open, nothing is forwarded

	// meddle is called with what callers send: number of the connection,
	// offset, and bytes. It may change the bytes, or return false to break the
	// connection.
	meddle atomic.Pointer[func(conn int, at int64, b []byte) bool]

	mu     sync.Mutex
	conns  []net.Conn
	closed bool
}

func newProxy(t *testing.T, target *node) *proxy {
	l := target.listen()
	x := &proxy{network: target.network, l: l, url: "http://" + l.Addr().String(), target: target.url}
	x.running.Go(x.accept)
	t.Cleanup(func() {
		x.thaw()
		l.Close()
		x.mu.Lock()
		x.closed = true
		x.mu.Unlock()
		x.cut()
		x.running.Wait()
	})
	return x
}

func (x *proxy) accept() {
	for n := 0; ; n++ {
		in, err := x.l.Accept()
		if err != nil {
			return
		}
		out, err := x.dialURL(context.Background(), x.target)
		if err != nil {
			in.Close()
			continue
		}
		x.mu.Lock()
		if x.closed {
			in.Close()
			out.Close()
		}
		x.conns = append(x.conns, in, out)
		x.mu.Unlock()
		x.running.Go(func() { x.pipe(out, in, n, true) })
		x.running.Go(func() { x.pipe(in, out, n, false) })
	}
}

func (x *proxy) pipe(to, from net.Conn, n int, caller bool) {
	defer to.Close()
	defer from.Close()
	b := make([]byte, 4096)
	for at := int64(0); ; {
		got, err := from.Read(b)
		if c := x.thawed.Load(); c != nil {
			<-*c
		}
		if f := x.meddle.Load(); f != nil && caller && !(*f)(n, at, b[:got]) {
			return
		}
		at += int64(got)
		if _, writeErr := to.Write(b[:got]); err != nil || writeErr != nil {
			return
		}
	}
}

// cut breaks all connections.
func (x *proxy) cut() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range x.conns {
		if tcp, ok := c.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		c.Close()
	}
	x.conns = nil
}

// freeze stops forwarding and keeps all connections open.
func (x *proxy) freeze() {
	c := make(chan struct{})
	x.thawed.Store(&c)
}

func (x *proxy) thaw() {
	if c := x.thawed.Swap(nil); c != nil {
		close(*c)
	}
}

func (x *proxy) set(f func(conn int, at int64, b []byte) bool) { x.meddle.Store(&f) }

// behind makes a and b members and puts a proxy before b, which is the only way from a to b: b does not
// call back.
func behind(t *testing.T, a, b *node) *proxy {
	x := newProxy(t, b)
	b.p.o.NoCallbacks = true
	members := []Member{{a.id(), []string{a.url}}, {b.id(), []string{x.url}}}
	a.p.SetMembership(Membership{Index: 1, Members: members})
	b.p.SetMembership(Membership{Index: 1, Members: members})
	return x
}

func TestReconnect_DeliversAtMostOnce(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		x := behind(t, a, b)
		connected(t, a, b)

		var sent uint64
		last := uint64(0)
		got := 0
		take := func() {
			for {
				select {
				case m := <-b.messages:
					if m.GetIndex() <= last {
						t.Fatalf("%d after %d: repeated, or out of order", m.GetIndex(), last)
					}
					last = m.GetIndex()
					got++
					continue
				default:
				}
				return
			}
		}
		for round := range 20 {
			for range 300 {
				sent++
				a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, sent, bytes.Repeat([]byte{1}, 700))})
				if sent%100 == uint64(round) {
					x.cut()
				}
			}
			before := got
			wait.For(t, "messages arrive again", func() bool {
				sent++
				a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, sent, nil)})
				take()
				return got > before
			})
		}
		if len(a.lost) == 0 {
			t.Error("lost messages are not reported")
		}
		t.Logf("%d of %d arrived over %d cuts", got, sent, 60)
	})
}

func TestSilentConnection_IsReplaced(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a := w.start(1, func(o *Options) { o.DialTimeout, o.ReadTimeout = time.Second, time.Second })
		b := w.start(2)
		x := behind(t, a, b)
		connected(t, a, b)
		x.freeze()
		wait.For(t, "a notices the silence", func() bool { return !a.p.Connected(2) })
		wait.For(t, "the other direction is not cut", func() bool { return b.p.Connected(1) })
		wait.For(t, "messages are reported as lost", func() bool {
			a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, 1, nil), message(pb.MsgApp, a, b, 1, nil)})
			return a.p.metrics.sentFailures.With("2").Value() > 10
		})
		x.thaw()
		connected(t, a, b)
		wait.For(t, "messages arrive again", func() bool {
			a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, 77, nil)})
			select {
			case m := <-b.messages:
				return m.GetIndex() == 77
			default:
				return false
			}
		})
	})
}

func TestDamagedMessage_IsNotDelivered(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		x := behind(t, a, b)
		connected(t, a, b)
		entry := bytes.Repeat([]byte("entry"), 100)
		for bit := range 60 {
			before := b.p.metrics.receivedFailures.With("1").Value()
			x.set(func(_ int, at int64, p []byte) bool {
				if len(p) > 500 { // no hello, no ping
					p[(bit*37)%len(p)] ^= 1 << (bit % 8)
				}
				return true
			})
			wait.For(t, "the damage is noticed", func() bool {
				a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, 9, entry)})
				return b.p.metrics.receivedFailures.With("1").Value() > before
			})
			x.set(func(int, int64, []byte) bool { return true })
			connected(t, a, b)
		}
		for {
			select {
			case m := <-b.messages:
				if m.GetIndex() != 9 || len(m.Entries) != 1 || !bytes.Equal(m.Entries[0].Data, entry) {
					t.Fatalf("damage came through: %v", m)
				}
				continue
			default:
			}
			break
		}
	})
}

func TestHeartbeats_AreNotDelayedByLargeMessages(t *testing.T) {
	w := kernel(t)
	const backlog = 100 << 20
	stuck := make(chan struct{})
	a := w.start(1, func(o *Options) {
		o.QueueBytes = 2 * backlog
		o.WriteSnapshot = func(_ context.Context, _ uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
			_, err := w.Write(pattern(8 << 20))
			<-stuck
			return metadata(9), err
		}
	})
	b := w.start(2, func(o *Options) {
		deliver := o.Deliver
		o.Deliver = func(m *pb.Message) {
			if m.GetType() == pb.MsgApp {
				<-stuck
			}
			deliver(m)
		}
	})
	defer close(stuck)
	meet(a, b)
	connected(t, a, b)
	entry := make([]byte, 1<<20)
	for i := range uint64(backlog / len(entry)) {
		a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, i, entry)})
	}
	a.p.Send([]*pb.Message{snapshot(a, b, 1, 1)})
	var worst time.Duration
	for i := range 50 {
		began := time.Now()
		a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, uint64(i), nil)})
		for b.next().GetType() != pb.MsgHeartbeat {
		}
		worst = max(worst, time.Since(began))
	}
	if queued := a.p.Status()[0].QueuedBytes; queued < backlog/4 {
		t.Errorf("the backlog has gone: %d bytes are left", queued)
	}
	t.Logf("worst heartbeat: %v", worst)
	if len(a.sent) > 0 {
		t.Error("the snapshot has ended already")
	}
}

func TestFullQueue_DropsNewest(t *testing.T) {
	w := kernel(t)
	hold := make(chan struct{})
	a := w.start(1, func(o *Options) { o.QueueBytes = 16 << 20; o.QueueMessages = 50 })
	b := w.start(2, func(o *Options) {
		deliver := o.Deliver
		o.Deliver = func(m *pb.Message) { <-hold; deliver(m) }
	})
	meet(a, b)
	connected(t, a, b)
	entry := make([]byte, 1<<20)
	sent := uint64(0)
	wait.For(t, "the queue is full", func() bool {
		a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, sent, entry)}) // which does not wait
		sent++
		return len(a.lost) > 0
	})
	if queued := a.p.Status()[0].QueuedBytes; queued > 17<<20 {
		t.Errorf("%d bytes wait", queued)
	}
	close(hold)
	for i := range sent - 1 {
		if m := b.next(); m.GetIndex() != i {
			t.Fatalf("%d arrives, want %d", m.GetIndex(), i)
		}
	}
}

func TestAddresses_AreTriedInTurn(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		other := w.start(3) // at an address that a takes for b's
		const unreachable = "http://127.0.0.1:1"
		other.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1, URLs: []string{a.url}}, {ID: 3}}})
		b.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1, URLs: []string{a.url}}, {ID: 2}}})
		members := func(urls ...string) []Member { return []Member{{1, []string{a.url}}, {2, urls}} }
		a.p.SetMembership(Membership{Index: 1, Members: members(unreachable, other.url)})
		wait.For(t, "the wrong member is found out", func() bool {
			s := a.p.Status()[0]
			return s.DialError != nil && strings.Contains(s.DialError.Error(), WrongMember.String())
		})
		a.p.SetMembership(Membership{Index: 2, Members: members(unreachable, other.url, b.url)})
		connected(t, a, b)
		a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, 5, nil)})
		if m := b.next(); m.GetIndex() != 5 {
			t.Errorf("%v", m)
		}
		if len(other.messages) > 0 {
			t.Error("another member received a message")
		}
		b.stop()
		wait.For(t, "it is gone", func() bool { return !a.p.Connected(2) })
		again := w.start(2, func(o *Options) { o.Incarnation = 2 })
		again.p.SetMembership(Membership{Index: 2, Members: members(again.url)})
		a.p.SetMembership(Membership{Index: 3, Members: members(again.url)})
		connected(t, a, again)
	})
}

func TestHello_RefusesOtherCallers(t *testing.T) {
	for _, c := range []struct {
		name    string
		caller  func(*Options)
		observe Membership // of the receiver
		want    Reason
	}{
		{"another cluster", func(o *Options) { o.Cluster = 0xbad }, Membership{Index: 1, Members: []Member{{ID: 1}, {ID: 2}}}, WrongCluster},
		{"an unknown member", nil, Membership{Index: 1, Members: []Member{{ID: 2}}}, UnknownMember},
		{"a former member", nil, Membership{Index: 1, Members: []Member{{ID: 2}}, Removed: []uint64{1}}, Removed},
		{"a former member that knows more", nil, Membership{Members: []Member{{ID: 2}}, Removed: []uint64{1}}, Removed},
	} {
		t.Run(c.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, w network) {
				a, b := w.start(1, func(o *Options) {
					if c.caller != nil {
						c.caller(o)
					}
				}), w.start(2)
				b.p.SetMembership(c.observe)
				a.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1, URLs: []string{a.url}}, {ID: 2, URLs: []string{b.url}}}})
				var r Reason
				wait.For(t, "it is refused", func() bool { r, _ = refused(a.p.Status()[0].Err); return r != 0 })
				if r != c.want {
					t.Errorf("refused because: %v, want %v", r, c.want)
				}
				if c.want == Removed {
					if by := a.removalReported(); by != 2 {
						t.Errorf("reported by %d", by)
					}
				} else {
					// Many attempts, one line on each side.
					attempts := a.p.attempts.Load()
					wait.For(t, "it tries again", func() bool { return a.p.attempts.Load() > attempts+20 })
					if n := strings.Count(a.log.String(), "cannot connect"); n != 1 {
						t.Errorf("the caller logs %d lines:\n%s", n, a.log)
					}
					if n := strings.Count(b.log.String(), "rejected a peer"); n != 1 {
						t.Errorf("the receiver logs %d lines:\n%s", n, b.log)
					}
					if a.p.Status()[0].ReportsRemoval {
						t.Error("a removal is reported")
					}
				}
				if b.p.Connected(1) || a.p.Connected(2) {
					t.Error("connected all the same")
				}
			})
		})
	}
}

func TestRemovedMember_IsDisconnected(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b, c := w.start(1), w.start(2), w.start(3)
		meet(a, b, c)
		connected(t, a, b, c)
		b.p.SetMembership(Membership{Index: 5, Members: []Member{{1, []string{a.url}}, {2, []string{b.url}}}})
		if by := c.removalReported(); by != 2 {
			t.Errorf("reported by %d", by)
		}
		wait.For(t, "b does not call it either", func() bool { return !c.p.Connected(2) && !b.p.Connected(3) && len(b.p.Status()) == 1 })
		if !a.p.Connected(3) || !c.p.Connected(1) {
			t.Error("other members were disconnected too")
		}
		b.p.Send([]*pb.Message{message(pb.MsgHeartbeat, b, c, 1, nil), snapshot(b, c, 1, 1)})
		if b.snapshotEnd() || <-b.lost != 3 {
			t.Error("a message to a removed member is not reported as lost")
		}
	})
}

// A member that follows a leader needs nothing from members it does not know,
// and no snapshots of others.
func TestMemberWithLeader_RefusesUnknownMembers(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var leader atomic.Uint64
		led := w.start(1, func(o *Options) { o.Leader = leader.Load })
		two, fresh := w.start(2, machine(70, 100)), w.start(7)
		leader.Store(3)
		members := []Member{{1, []string{led.url}}, {2, []string{two.url}}, {3, []string{"http://127.0.0.1:1"}}}
		led.p.SetMembership(Membership{Index: 10, Members: members})
		two.p.SetMembership(Membership{Index: 10, Members: members})
		fresh.p.SetMembership(Membership{Index: 20, Members: []Member{{1, []string{led.url}}, {7, []string{fresh.url}}}})
		wait.For(t, "it is refused", func() bool { r, _ := refused(fresh.p.Status()[0].Err); return r == UnknownMember })
		connected(t, two, led)
		two.p.Send([]*pb.Message{snapshot(two, led, 1, 70)})
		if two.snapshotEnd() {
			t.Error("a snapshot was taken that the leader did not send")
		}
		leader.Store(0)
		connected(t, fresh, led)
		two.p.Send([]*pb.Message{snapshot(two, led, 1, 70)})
		if !two.snapshotEnd() {
			t.Error("a snapshot was not taken although there is no leader")
		}
	})
}

// The member was away while all others were replaced.
func TestUnknownMember_IsAcceptedProvisionally(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		old, fresh := w.start(1), w.start(7)
		old.p.SetMembership(Membership{Index: 10, Members: []Member{{1, []string{old.url}}, {2, []string{"http://127.0.0.1:1"}}}})
		now := []Member{{1, []string{old.url}}, {7, []string{fresh.url}}}
		fresh.p.SetMembership(Membership{Index: 20, Members: now})
		connected(t, old, fresh)
		fresh.p.Send([]*pb.Message{message(pb.MsgApp, fresh, old, 1, nil)})
		old.next()
		old.p.Send([]*pb.Message{message(pb.MsgAppResp, old, fresh, 1, nil)})
		fresh.next()

		// Its calls are refused until it is known.
		old.p.Handle("ask", func(context.Context, uint64, []byte) ([]byte, error) { return nil, nil })
		if _, err := fresh.p.Call(t.Context(), 1, "ask", nil); !errors.Is(err, lineage.ErrUnknownCaller) {
			t.Errorf("a call is answered with %v", err)
		}

		old.p.SetMembership(Membership{Index: 15, Members: []Member{{1, []string{old.url}}}})
		if !old.p.Connected(7) {
			t.Error("the provisional member was disconnected too early")
		}
		old.p.SetMembership(Membership{Index: 20, Members: now})
		if !old.p.Connected(7) {
			t.Error("the member was disconnected when it became known")
		}
		if _, err := fresh.p.Call(t.Context(), 1, "ask", nil); err != nil {
			t.Errorf("a call of a known member is answered with %v", err)
		}
		old.p.SetMembership(Membership{Index: 21, Members: now[:1]})
		if by := fresh.removalReported(); by != 1 {
			t.Errorf("reported by %d", by)
		}
	})
}

func TestNewerRun_ReplacesOlder(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		b := w.start(2)
		b.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1}, {ID: 2}}})
		say := func(incarnation, attempt uint64) (net.Conn, *hello) {
			c, err := w.dialURL(t.Context(), b.url)
			must(t, err)
			t.Cleanup(func() { c.Close() })
			h := hello{min: 1, max: 9, channel: Log, cluster: cluster, from: 1, to: 2, incarnation: incarnation, attempt: attempt}
			_, err = c.Write(h.append(nil))
			must(t, err)
			response, err := readHello(c)
			must(t, err)
			return c, response
		}
		closed := func(c net.Conn) bool {
			c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
			_, err := c.Read(make([]byte, 1))
			return err != nil && !os.IsTimeout(err)
		}
		first, response := say(5, 3)
		if response.refusal != 0 || response.attempt != 3 {
			t.Fatalf("refused: %v", response.refusal)
		}
		for _, late := range [][2]uint64{{5, 3}, {5, 2}, {4, 9}} {
			if _, response := say(late[0], late[1]); response.refusal != Superseded {
				t.Errorf("run %d attempt %d: %v", late[0], late[1], response.refusal)
			}
		}
		if closed(first) {
			t.Error("an old connection has displaced a new one")
		}
		if _, response := say(6, 1); response.refusal != 0 {
			t.Errorf("a new run: %v", response.refusal)
		}
		wantClosed(t, "the older run", first)
	})
}

// A forged incarnation must not lock the member out for good.
func TestForgedIncarnation_ExpiresWithItsConnection(t *testing.T) {
	s := &inbound{hello: &hello{incarnation: 1 << 63}}
	h := &hello{incarnation: 5, attempt: 1}
	if !s.supersedes(h, time.Minute) {
		t.Error("an older run displaces one that is connected")
	}
	s.ended.Store(time.Now().UnixNano())
	if !s.supersedes(h, time.Hour) {
		t.Error("an older run displaces one that was just here")
	}
	s.ended.Store(time.Now().Add(-2 * time.Hour).UnixNano())
	if s.supersedes(h, time.Hour) {
		t.Error("a run that has long ended keeps another one out")
	}
}

func TestReconnect_DeliversOldConnectionFirst(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var entered atomic.Bool
		hold := make(chan struct{})
		a := w.start(1, func(o *Options) { o.DialTimeout = 100 * time.Millisecond })
		b := w.start(2, func(o *Options) {
			deliver := o.Deliver
			o.Deliver = func(m *pb.Message) {
				if m.GetIndex() == 1 {
					entered.Store(true)
					<-hold
				}
				deliver(m)
			}
		})
		x := behind(t, a, b)
		wait.For(t, "the first message to arrive", func() bool {
			a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, 1, nil)})
			return entered.Load()
		})
		x.cut()
		attempts := a.p.attempts.Load()
		wait.For(t, "a new connection is tried", func() bool {
			a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, 2, nil)})
			return a.p.attempts.Load() >= attempts+3
		})
		if len(b.messages) > 0 {
			t.Error("a new connection's message has overtaken an old one's")
		}
		close(hold)
		if m := b.next(); m.GetIndex() != 1 {
			t.Errorf("%d comes first", m.GetIndex())
		}
	})
}

func TestInvalidHello_IsRefused(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		b := w.start(2)
		b.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1}, {ID: 2}}})
		good := hello{min: 1, max: 1, channel: Log, cluster: cluster, from: 1, to: 2, incarnation: 1, attempt: 1}
		future := good
		future.min, future.max = 7, 9
		strange := good
		strange.channel = 9
		self := good
		self.from, self.membership = 2, 99
		huge := good.append(nil)
		binary.BigEndian.PutUint32(huge[8:], 1<<31)
		flipped := good.append(nil)
		flipped[30] ^= 4

		for _, c := range []struct {
			name string
			say  []byte
			want string // in the response, or "" for none
		}{
			{"HTTP", []byte("GET /version HTTP/1.1\r\n\r\n"), ""},
			{"TLS", []byte{0x16, 3, 1, 0, 5, 1, 0, 0, 1, 0}, ""},
			{"magic of another time", []byte("\x8bkvpr\r\n\x01aaaaaaaa"), ""},
			{"huge hello", huge, ""},
			{"flipped bit", flipped, ""},
			{"another version", future.append(nil), IncompatibleVersion.String()},
			{"no such lane", strange.append(nil), Malformed.String()},
			{"this member itself", self.append(nil), UnknownMember.String()},
		} {
			conn, err := w.dialURL(t.Context(), b.url)
			must(t, err)
			_, err = conn.Write(c.say)
			must(t, err)
			conn.SetReadDeadline(time.Now().Add(timeout))
			response, err := readHello(conn)
			if os.IsTimeout(err) {
				t.Errorf("%s: the connection stays", c.name)
			}
			if c.want == "" && err == nil || c.want != "" && (err != nil || response.refusal.String() != c.want) {
				t.Errorf("%s: answer %+v, %v", c.name, response, err)
			}
			conn.Close()
		}

	})
}

// Callers that send nothing, or one byte now and then, occupy few connections
// for a short time.
func TestSlowHello_IsLimited(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		b := w.start(2, func(o *Options) { o.ConnectionsMax = 3; o.DialTimeout = 300 * time.Millisecond })
		b.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1}, {ID: 2}}})
		h := hello{min: 1, max: 1, channel: Log, cluster: cluster, from: 1, to: 2, incarnation: 1, attempt: 1}
		var slow []net.Conn
		for _, said := range []int{0, 3, 20} {
			conn, err := w.dialURL(t.Context(), b.url)
			must(t, err)
			defer conn.Close()
			slow = append(slow, conn)
			for _, one := range h.append(nil)[:said] {
				if _, err := conn.Write([]byte{one}); err != nil {
					break // it was closed already
				}
			}
		}
		a := w.start(1)
		a.p.SetMembership(Membership{Index: 1, Members: []Member{{1, []string{a.url}}, {2, []string{b.url}}}})
		wait.For(t, "a member gets in", func() bool { return a.p.Connected(2) })
		for _, conn := range slow {
			wantClosed(t, "a slow caller", conn)
		}
	})
}

// wantClosed waits until the other end closes an idle connection.
func wantClosed(t *testing.T, what string, c net.Conn) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(timeout))
	if _, err := c.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("%s may stay: %v", what, err)
	}
}

func TestMessage_MustMatchItsConnection(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		b := w.start(2)
		b.p.SetMembership(Membership{Index: 1, Members: []Member{{ID: 1}, {ID: 2}, {ID: 3}}})
		one, three := &node{p: &Peers{o: Options{ID: 1}}}, &node{p: &Peers{o: Options{ID: 3}}}
		for i, m := range []*pb.Message{
			message(pb.MsgApp, three, b, 1, nil),
			message(pb.MsgApp, one, three, 1, nil),
			message(pb.MsgHup, one, b, 1, nil),
			message(pb.MsgStorageAppendResp, one, b, 1, nil),
			message(pb.MsgSnap, one, b, 1, nil),
		} {
			conn, err := w.dialURL(t.Context(), b.url)
			must(t, err)
			defer conn.Close()
			h := hello{min: 1, max: 1, channel: Urgent, cluster: cluster, from: 1, to: 2, incarnation: 1, attempt: uint64(i + 1)}
			out := frameWriter{channel: Urgent, buf: h.append(nil)}
			out.open() // addMessage would omit From and To
			out.buf, err = proto.MarshalOptions{}.MarshalAppend(out.buf, m)
			must(t, err)
			out.close(frameMessage)
			_, err = conn.Write(out.buf)
			must(t, err)
			_, err = readHello(conn)
			must(t, err)
			wantClosed(t, m.String(), conn)
		}
		if len(b.messages) > 0 {
			t.Errorf("delivered: %v", <-b.messages)
		}
	})
}

func TestSnapshot_NewerReplacesOlder(t *testing.T) {
	var calls atomic.Int64
	var began chan struct{}
	slow := func(o *Options) {
		began = make(chan struct{}, 10)
		o.WriteSnapshot = func(ctx context.Context, index uint64, w io.Writer) (*pb.SnapshotMetadata, error) {
			n := calls.Add(1)
			for range 3 {
				if _, err := w.Write(make([]byte, chunkBytes)); err != nil {
					return nil, err
				}
			}
			began <- struct{}{}
			for n == 1 { // it has no end
				if _, err := w.Write(make([]byte, 4<<10)); err != nil {
					return nil, err
				}
				nap()
			}
			return metadata(index), nil
		}
	}
	t.Run("from the same member", func(t *testing.T) {
		virtual(t, func(t *testing.T, w network) {
			calls.Store(0)
			a, b := w.start(1, slow), w.start(2)
			meet(a, b)
			a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
			<-began
			a.p.Send([]*pb.Message{snapshot(a, b, 6, 90)})
			if m := b.next(); m.GetTerm() != 6 || m.GetSnapshot().GetMetadata().GetIndex() != 90 {
				t.Errorf("%v", m)
			}
			if !a.snapshotEnd() || len(a.sent) > 0 {
				t.Error("the one that was replaced is reported")
			}
			wantFiles(t, b.dir, SnapshotFile(metadata(90)))
		})
	})
	t.Run("from the next leader", func(t *testing.T) {
		virtual(t, func(t *testing.T, w network) {
			calls.Store(0)
			a, b, c := w.start(1, slow), w.start(2), w.start(3, machine(90, 10))
			meet(a, b, c)
			a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
			<-began
			wait.For(t, "it is under way", func() bool { return b.p.metrics.snapshotsReceiving.With("1").Value() == 1 })
			c.p.Send([]*pb.Message{snapshot(c, b, 6, 80)})
			if m := b.next(); m.GetTerm() != 6 || m.GetFrom() != 3 {
				t.Errorf("%v", m)
			}
			if !c.snapshotEnd() || a.snapshotEnd() {
				t.Error("reported wrongly")
			}
		})
	})
	t.Run("not the other way round", func(t *testing.T) {
		virtual(t, func(t *testing.T, w network) {
			calls.Store(0)
			a, b, c := w.start(1, slow), w.start(2), w.start(3, machine(90, 10))
			meet(a, b, c)
			a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
			<-began
			wait.For(t, "it is under way", func() bool { return b.p.metrics.snapshotsReceiving.With("1").Value() == 1 })
			c.p.Send([]*pb.Message{snapshot(c, b, 4, 80)})
			if c.snapshotEnd() {
				t.Error("an older one has displaced a newer one")
			}
		})
	})
}

func TestSnapshot_InvalidIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1, machine(50, 10)), w.start(2)
		meet(a, b)
		a.p.Send([]*pb.Message{snapshot(a, b, 5, 60)})
		if a.snapshotEnd() || len(b.files) > 0 {
			t.Error("an older snapshot than promised was sent")
		}
		wait.For(t, "nothing is left of it", func() bool { f, _ := os.ReadDir(b.dir); return len(f) == 0 })

		// The checksum of the whole snapshot reveals damage that the frames do not.
		m := snapshot(a, b, 5, 60)
		for _, c := range []struct {
			bytes, sum, index uint64
			good              bool
		}{{7, 1, 60, true}, {8, 1, 60, false}, {7, 2, 60, false}, {7, 1, 59, false}} {
			meta, err := proto.Marshal(metadata(c.index))
			must(t, err)
			end := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, c.bytes), c.sum)
			if err := checkEnd(append(end, meta...), 7, 1, m); (err == nil) != c.good {
				t.Errorf("%+v: %v", c, err)
			}
			if checkEnd(end, 7, 1, m) == nil || checkEnd(end[:9], 7, 1, m) == nil {
				t.Error("half an end is taken for one")
			}
		}
	})
}

func TestNew_RemovesUnfinishedSnapshots(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"received-123.part", SnapshotFile(metadata(4)), "other.part"} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600))
	}
	o := options()
	o.ID, o.Dir, o.Deliver = 1, dir, func(*pb.Message) {}
	_, err := New(o)
	must(t, err)
	wantFiles(t, dir, "other.part", SnapshotFile(metadata(4)))
}

func TestStop_SendsQueuedMessages(t *testing.T) {
	w := kernel(t)
	a, b := w.start(1), w.start(2)
	meet(a, b)
	connected(t, a, b)
	const count = 2000
	a.p.Send([]*pb.Message{message(pb.MsgAppResp, a, b, 0, nil), message(pb.MsgProp, a, b, 0, nil)})
	b.next() // of each lane
	b.next()
	for i := range uint64(count) {
		a.p.Send([]*pb.Message{message(pb.MsgApp, a, b, i, make([]byte, 2000))})
	}
	a.p.Send([]*pb.Message{message(pb.MsgTimeoutNow, a, b, 0, nil)})
	a.stop()
	seen := map[pb.MessageType]int{}
	for range count + 1 {
		seen[b.next().GetType()]++
	}
	if fmt.Sprint(seen) != fmt.Sprint(map[pb.MessageType]int{pb.MsgApp: count, pb.MsgTimeoutNow: 1}) {
		t.Errorf("arrived: %v", seen)
	}
}
