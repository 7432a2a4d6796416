package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// unreachable makes a and b members. Only b can dial a.
func unreachable(a, b *node) {
	members := []Member{{a.id(), []string{a.url}}, {b.id(), []string{"http://127.0.0.1:1"}}}
	a.p.SetMembership(Membership{Index: 1, Members: members})
	b.p.SetMembership(Membership{Index: 1, Members: members})
}

func TestOneDirection_CarriesEverything(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		const size = 3*chunkBytes + 100
		a, b := w.start(1, machine(70, size)), w.start(2, machine(70, size))
		for _, n := range []*node{a, b} {
			n.p.Handle("double", func(_ context.Context, from uint64, body []byte) ([]byte, error) {
				return append(body, body...), nil
			})
		}
		unreachable(a, b)
		connected(t, a, b)
		for _, way := range [][2]*node{{a, b}, {b, a}} {
			from, to := way[0], way[1]
			for i := range uint64(100) {
				from.p.Send([]*pb.Message{message(pb.MsgApp, from, to, i, []byte("entry"))})
			}
			for i := range uint64(100) {
				if m := to.next(); m.GetIndex() != i {
					t.Fatalf("from %d: entry %d arrives, want %d", from.id(), m.GetIndex(), i)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			response, err := from.p.Call(ctx, to.id(), "double", []byte("ab"))
			cancel()
			if err != nil || string(response) != "abab" {
				t.Errorf("call from %d: %q, %v", from.id(), response, err)
			}
			from.p.Send([]*pb.Message{snapshot(from, to, 5, 60)})
			if !from.snapshotEnd() {
				t.Errorf("the snapshot of %d does not arrive\n%s", from.id(), from.log)
				continue
			}
			to.next()
			if got, err := os.ReadFile(<-to.files); err != nil || !bytes.Equal(got, pattern(size)) {
				t.Errorf("the snapshot of %d is damaged: %v", from.id(), err)
			}
		}

		wait.For(t, "a knows that it cannot dial b, but b calls", func() bool {
			s := a.p.Status()[0]
			return s.DialError != nil && !s.DialFailing.IsZero() && !s.Calls.IsZero() && !s.Active.IsZero()
		})
		wait.For(t, "b knows that it can dial a, but a does not call", func() bool {
			s := b.p.Status()[0]
			return s.DialError == nil && s.DialFailing.IsZero() && s.Calls.IsZero() && !s.Active.IsZero()
		})
	})
}

func TestOneDirection_EarlierVersionsGoOn(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2, func(o *Options) { o.NoCallbacks = true })
		unreachable(a, b)
		wait.For(t, "b reaches a", func() bool { return b.p.Connected(1) })
		b.p.Send([]*pb.Message{message(pb.MsgHeartbeat, b, a, 5, nil)})
		if m := a.next(); m.GetIndex() != 5 {
			t.Errorf("%v", m)
		}
		wait.For(t, "a knows that it cannot reach b", func() bool { s := a.p.Status()[0]; return s.Err != nil && !s.Calls.IsZero() })
		if a.p.Connected(2) {
			t.Error("a member that does not call back is connected")
		}
	})
}

// A firewall that drops packets answers nothing at all.
func TestSilentAddress_IsReplacedByCallback(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		var blocked atomic.Bool
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			if blocked.Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return w.dialURL(ctx, address)
		}
		a, b := w.start(1, func(o *Options) { o.Dial = dial }), w.start(2)
		meet(a, b)
		connected(t, a, b)

		blocked.Store(true)
		again := w.start(2, func(o *Options) { o.Incarnation = 2 })
		began := time.Now()
		b.stop()
		again.p.SetMembership(Membership{Index: 1, Members: []Member{{1, []string{a.url}}, {2, []string{b.url}}}})
		wait.For(t, "a message arrives at the new run", func() bool {
			a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, again, 9, nil)})
			return len(again.messages) > 0
		})
		if away := time.Since(began); away > 2*callbackDelay {
			t.Errorf("the member was unreachable for %v", away)
		}
	})
}

// A dial that completes while a callback is on its way gives both members two connections. They must keep the same one.
func TestSlowDial_LosesNothingToACallback(t *testing.T) {
	const closed = "http://127.0.0.1:1"
	for _, slowAddress := range []string{"the member's", "an earlier one"} {
		for delay := callbackDelay - 5*latency; delay < callbackDelay+10*latency; delay += latency {
			t.Run(fmt.Sprint(slowAddress, "/", delay), func(t *testing.T) {
				virtual(t, func(t *testing.T, w network) {
					b := w.start(2)
					addresses := []string{b.url}
					if slowAddress == "an earlier one" {
						addresses = []string{closed, b.url}
					}
					a := w.start(1, machine(70, 100), func(o *Options) {
						o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
							if address == addresses[0] {
								pause.For(ctx, delay)
							}
							return w.dialURL(ctx, address)
						}
					})
					for _, n := range []*node{a, b} {
						n.p.SetMembership(Membership{Index: 1, Members: []Member{{1, []string{a.url}}, {2, addresses}}})
					}
					a.p.Send([]*pb.Message{message(pb.MsgHeartbeat, a, b, 1, nil), message(pb.MsgApp, a, b, 1, nil), snapshot(a, b, 5, 60)})
					if sent := a.snapshotEnd(); !sent {
						t.Errorf("the snapshot is lost:\n%s", a.log)
					}
					time.Sleep(time.Second)
					if len(b.messages) != 3 || len(a.lost) > 0 {
						t.Errorf("%d of 3 messages arrive, and %d losses are reported:\n%s", len(b.messages), len(a.lost), a.log)
					}
				})
			})
		}
	}
}

func TestRemovedMember_LearnsItOverCallbacks(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		unreachable(a, b)
		connected(t, a, b)
		b.p.SetMembership(Membership{Index: 2, Members: []Member{{2, nil}}})
		if by := a.removalReported(); by != 2 {
			t.Errorf("the removal is reported by %d", by)
		}
	})
}

func TestProbe_FindsTheAddressOfAMember(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		a, b := w.start(1), w.start(2)
		if found, err := a.p.Probe(t.Context(), 2, []string{"http://127.0.0.1:1", a.url, b.url}); err != nil || found != b.url {
			t.Errorf("%q, %v", found, err)
		}
		if found, err := a.p.Probe(t.Context(), 1, []string{a.url}); err != nil || found != a.url {
			t.Errorf("itself: %q, %v", found, err)
		}
		_, err := a.p.Probe(t.Context(), 2, []string{a.url})
		if r := (*Refused)(nil); !errors.As(err, &r) || r.Reason != WrongMember {
			t.Errorf("another member's address: %v", err)
		}
	})
}

// While a member was away, the others may have been replaced at their addresses.
func TestRemovedMember_LearnsItFromSuccessors(t *testing.T) {
	virtual(t, func(t *testing.T, w network) {
		verified := func(o *Options) {
			o.Verify = func(_ net.Conn, id uint64) error {
				if id == 4 {
					return errors.New("no certificate")
				}
				return nil
			}
		}
		a, successor, forged := w.start(1, verified), w.start(3), w.start(4)
		for _, n := range []*node{successor, forged} {
			n.p.SetMembership(Membership{Index: 9, Members: []Member{{3, []string{successor.url}}}, Removed: []uint64{1, 2}})
		}
		a.p.SetMembership(Membership{Index: 1, Members: []Member{{1, []string{a.url}}, {2, []string{successor.url}}}})
		if by := a.removalReported(); by != 2 || a.p.Status()[0].Successor != 3 {
			t.Errorf("the removal is reported by %d: %+v", by, a.p.Status()[0])
		}
		_, err := a.p.Probe(t.Context(), 2, []string{forged.url})
		if r, _ := refused(err); r != WrongMember {
			t.Errorf("one that is not verified: %v", err)
		}
	})
}
