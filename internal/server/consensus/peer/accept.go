package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/transport/socket"
)

// acceptor holds the connections that other members opened.
type acceptor struct {
	unidentified *socket.PendingConnections // connections that have not sent their hello

	mu struct {
		sync.Mutex
		slots  map[slot]*inbound
		logged map[string]string // the last warning about each caller
	}
	snapshot snapshotSlot
}

func newAcceptor(o Options) *acceptor {
	a := &acceptor{unidentified: socket.NewPendingConnections(o.ConnectionsMax)}
	a.mu.slots = map[slot]*inbound{}
	a.mu.logged = map[string]string{}
	return a
}

// A slot belongs to one channel of one member and holds one connection, so that
// messages of an old connection are never delivered after those of a new one.
type slot struct {
	id      uint64
	channel Channel
}

// inbound is the latest connection of a slot. It stays in the slot after it has closed, so that an older connection
// that arrives late can be rejected.
type inbound struct {
	hello     *hello
	raw       net.Conn
	dismissed atomic.Pointer[Refused] // why this side ended the connection

	releasing sync.Once
	released  chan struct{} // closed when the connection delivers no more
	ended     atomic.Int64  // when it was released, in Unix nanoseconds; 0: not yet
}

// release states that the connection delivers no more messages.
func (in *inbound) release() {
	in.releasing.Do(func() {
		in.ended.Store(time.Now().UnixNano())
		close(in.released)
	})
}

// supersedes reports whether a connection that arrives now is older than in.
// This matters only as long as an older connection can still be on its way, that
// is, while its caller waits for a response. After that the numbers in the hello
// are ignored: a forged incarnation must not lock the member out.
func (in *inbound) supersedes(h *hello, wait time.Duration) bool {
	if ended := in.ended.Load(); ended != 0 && time.Since(time.Unix(0, ended)) > wait {
		return false
	}
	last := in.hello
	return h.incarnation < last.incarnation || (h.incarnation == last.incarnation && h.attempt <= last.attempt)
}

// accept serves incoming connections until ctx ends.
func (p *Peers) accept(ctx context.Context, listener net.Listener) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		raw, err := socket.Accept(ctx, listener, func(err error) { p.logOnce("", "cannot accept peers", err) })
		switch {
		case err == nil:
			running.Go(func() { p.serve(ctx, raw) })
		case ctx.Err() != nil:
			return nil
		default:
			return failure("accept", err)
		}
	}
}

// logOnce logs a warning about a caller unless it repeats the last one.
func (p *Peers) logOnce(caller, what string, err error) {
	text := what + err.Error()
	a := p.acceptor
	a.mu.Lock()
	repeated := a.mu.logged[caller] == text
	if len(a.mu.logged) > 1000 {
		clear(a.mu.logged)
	}
	a.mu.logged[caller] = text
	a.mu.Unlock()
	if !repeated {
		p.o.Logger.Warn(what, errorAttrs("remote", caller, err)...)
	}
}

// serve handles one incoming connection.
func (p *Peers) serve(ctx context.Context, raw net.Conn) {
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	defer stop()

	h, err := p.identify(raw)
	caller, what := "", "rejected a peer"
	switch {
	case err != nil:
		raw.Close()
		caller, _, _ = net.SplitHostPort(raw.RemoteAddr().String())
		what = "rejected a connection"
	case h.callback != 0:
		caller, err = hex(h.from), p.acceptCallback(raw, h)
	default:
		caller, err = hex(h.from), p.serveCaller(ctx, raw, h)
		if h.from == p.o.ID && h.to != p.o.ID {
			return // this member has dialed itself, which is not worth a warning: see errOwnAddress
		}
	}
	if err != nil && ctx.Err() == nil {
		p.logOnce(caller, what, err)
	}
}

// serveCaller answers the hello of a connection that the other member has opened for itself, and
// receives what it sends. It returns an error if the connection was refused.
func (p *Peers) serveCaller(ctx context.Context, raw net.Conn, h *hello) error {
	defer raw.Close()
	in, err := p.answerHello(ctx, raw, h)
	if err != nil || h.channel == None {
		return err
	}
	defer in.release()
	p.o.Requested(raw)
	conn := p.newConnection(raw, h.channel, h, &in.dismissed)
	if m := (*p.members.Load())[h.from]; m != nil {
		m.endFormerRuns(h.incarnation)
		if h.channel == Urgent {
			defer m.calledBy(conn)()
		}
		m.retryNow() // the member is up
	}
	p.receive(ctx, conn, in)
	return nil
}

// receive receives what the other member sends over a connection, until that ends.
func (p *Peers) receive(ctx context.Context, conn *connection, in *inbound) {
	var err error
	switch conn.channel {
	case Snapshot:
		err = p.receiveSnapshot(ctx, conn)
	case Calls:
		err = p.serveCalls(ctx, conn, in.release)
	default:
		err = p.receiveMessages(conn)
	}
	switch r := in.dismissed.Load(); {
	case ctx.Err() != nil:
	case r != nil:
		conn.bye(r)
	case err != nil && !isEOF(err):
		p.metrics.receivedFailures.With(hex(conn.id)).Inc()
		p.logOnce(hex(conn.id), "lost the connection from a peer", err)
	}
}

// identify reads the caller's hello. The number of unidentified connections and
// their time are limited.
func (p *Peers) identify(raw net.Conn) (*hello, error) {
	defer p.acceptor.unidentified.Add(raw)()
	if err := raw.SetDeadline(time.Now().Add(p.o.DialTimeout)); err != nil {
		return nil, err
	}
	return readHello(raw)
}

// answerHello accepts or refuses a connection. An accepted one owns its slot.
func (p *Peers) answerHello(ctx context.Context, raw net.Conn, h *hello) (in *inbound, err error) {
	refusal, confirmed := p.check(raw, h), false
	if refusal == nil && h.channel != None {
		confirmed, refusal = p.checkClone(ctx, raw, h)
	}
	if refusal == nil && h.channel != None {
		in, refusal = p.acceptor.occupy(h, raw, 2*p.o.DialTimeout, confirmed) // how long a caller waits, with a margin
		if refusal == nil {
			// The member may have been removed since the check, before closeFormer
			// could find the connection in its slot.
			refusal = p.admit(h)
		}
	}
	err = p.writeResponse(raw, h, refusal)
	if in != nil && err != nil {
		in.release()
	}
	return in, err
}

// writeResponse answers a hello. It returns an error unless the connection is accepted.
func (p *Peers) writeResponse(raw net.Conn, h *hello, refusal *Refused) error {
	response := p.hello(h.channel, h.from)
	response.attempt = h.attempt
	if refusal != nil {
		response.refusal, response.text = refusal.Reason, refusal.Text
	}
	_, err := raw.Write(response.append(nil))
	if refusal != nil {
		return refusal
	}
	return errors.Join(err, raw.SetDeadline(time.Time{}))
}

// check returns why a connection is refused, or nil.
func (p *Peers) check(raw net.Conn, h *hello) *Refused {
	switch {
	case h.cluster != p.o.Cluster:
		return &Refused{WrongCluster, fmt.Sprintf("the caller belongs to %s, this member to %s", hex(h.cluster), hex(p.o.Cluster))}
	case h.to != p.o.ID && p.removed(h.from): // report the removal even if the caller dialed this member's predecessor
		return &Refused{Reason: Removed}
	case h.to != p.o.ID:
		return &Refused{WrongMember, fmt.Sprintf("the caller expects %s, this is %s", hex(h.to), hex(p.o.ID))}
	case !compatible(h):
		return &Refused{IncompatibleVersion, fmt.Sprintf("this member supports %d to %d", versionMin, versionMax)}
	case h.channel > Snapshot || h.refusal != 0 || h.from == 0:
		return &Refused{Reason: Malformed}
	}
	if refusal := p.verify(raw, h.from); refusal != nil {
		return refusal
	}
	if p.removed(h.from) {
		return &Refused{Reason: Removed}
	}
	if refusal := p.checkCaller(raw, h); refusal != nil || h.channel == None {
		return refusal
	}
	return p.admit(h)
}

func (p *Peers) removed(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.removed[id]
}

// verify returns why the other end of a connection is not accepted as the member id, or nil.
func (p *Peers) verify(raw net.Conn, id uint64) *Refused {
	if err := p.o.Verify(raw, id); err != nil {
		return &Refused{Unverified, err.Error()}
	}
	return nil
}

// occupy gives a connection the slot of its member and channel. The connection
// that had it before has delivered its last message when occupy returns. A run
// that is confirmed (see checkClone) replaces any other run.
func (a *acceptor) occupy(h *hello, raw net.Conn, wait time.Duration, confirmed bool) (*inbound, *Refused) {
	key := slot{h.from, h.channel}
	in := &inbound{hello: h, raw: raw, released: make(chan struct{})}
	a.mu.Lock()
	before := a.mu.slots[key]
	if before != nil && before.supersedes(h, wait) && !(confirmed && before.hello.run() != h.run()) {
		a.mu.Unlock()
		return nil, &Refused{Reason: Superseded}
	}
	a.mu.slots[key] = in
	a.mu.Unlock()
	if before != nil {
		before.raw.Close()
		<-before.released
	}
	return in, nil
}

// closeFormer ends the connections of members that left the cluster.
func (a *acceptor) closeFormer(p *Peers) {
	members := *p.members.Load()
	a.mu.Lock()
	defer a.mu.Unlock()
	for key, in := range a.mu.slots {
		if members[key.id] != nil {
			continue
		}
		p.mu.Lock()
		reason := UnknownMember
		if p.mu.removed[key.id] {
			reason = Removed
		}
		p.mu.Unlock()
		in.dismissed.Store(&Refused{Reason: reason})
		in.raw.SetReadDeadline(time.Unix(1, 0)) // wakes the reader, which sends the reason
		delete(a.mu.slots, key)
	}
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) }

// receiveMessages delivers the messages of a connection until it ends.
func (p *Peers) receiveMessages(conn *connection) error {
	for {
		t, payload, err := conn.in.next()
		if err != nil {
			return err
		}
		switch t {
		case frameMessage:
			m := new(pb.Message)
			if err := proto.Unmarshal(payload, m); err != nil {
				return failure("decode message", err)
			}
			if m.From == nil && m.To == nil {
				m.From, m.To = new(conn.id), new(p.o.ID)
			}
			if !validFromMember(m) || m.GetFrom() != conn.id || m.GetTo() != p.o.ID {
				return fmt.Errorf("peer: %s from %s to %s on a connection of %s: %w",
					m.GetType(), hex(m.GetFrom()), hex(m.GetTo()), hex(conn.id), errFrame)
			}
			p.o.Deliver(m)
		case framePing:
			if err := conn.pong(payload); err != nil {
				return err
			}
		default:
			return unexpectedFrame(t)
		}
	}
}
