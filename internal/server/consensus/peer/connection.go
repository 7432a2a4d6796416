package peer

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// writeBytes is how much is written under one deadline.
const writeBytes = 128 << 10

// connection is one end of a connection after the hellos. Any goroutine may
// write; one goroutine reads.
type connection struct {
	// Immutable.
	p           *Peers
	raw         net.Conn
	channel     Channel
	hello       *hello        // the hello received from the other member
	id          uint64        // the other member's ID
	incarnation uint64        // the other member's run number; later runs have larger ones
	attempt     uint64        // number of the connection on the side that sends messages
	server      string        // version of the other member's server
	callsBack   bool          // the other member opens connections that this one requests
	ended       chan struct{} // closed when an incoming urgent connection ends; see calledBy
	received    *metric.Counter
	sent        *metric.Counter

	in *frameReader // owned by the reading goroutine

	mu struct {
		sync.Mutex
		out    frameWriter
		writer *socket.Writer // nil if the connection supports only blocking writes
		owes   bool           // writer still holds unsent bytes from offer, which the next write must flush
	}
}

// newConnection wraps raw, over which h was received. For an incoming
// connection, dismissed is set when this member ends it.
func (p *Peers) newConnection(raw net.Conn, channel Channel, h *hello, dismissed *atomic.Pointer[Refused]) *connection {
	c := &connection{
		p: p, raw: raw, channel: channel, hello: h, id: h.from, incarnation: h.incarnation,
		attempt: cmp.Or(h.callback, h.attempt), server: h.server, callsBack: h.callsBack,
		received: p.metrics.receivedBytes.With(hex(h.from)),
		sent:     p.metrics.sentBytes.With(hex(h.from)),
	}
	c.mu.out.channel = channel
	c.in = newFrameReader(&timeoutReader{conn: c, dismissed: dismissed}, channel, p.o.MessageBytes)
	return c
}

// write calls add and sends the frames that it added.
func (c *connection) write(add func(*frameWriter)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if add(&c.mu.out); len(c.mu.out.buf) == 0 && !c.mu.owes {
		return nil
	}
	err := c.flush()
	c.mu.out.written()
	return err
}

// allowOffers prepares the connection for offer.
func (c *connection) allowOffers() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.writer = socket.NewWriter(c.raw)
}

// offer sends a small message without waiting. It reports whether it has taken the message, and whether write must be
// called to send the rest of it or to report an error.
func (c *connection) offer(m *pb.Message) (taken, owes bool) {
	if !c.mu.TryLock() {
		return false, false
	}
	defer c.mu.Unlock()
	if c.mu.writer == nil || c.mu.owes || c.mu.out.addMessage(m, c.p.o.MessageBytes) != nil {
		return false, false
	}
	sent, err := c.mu.writer.Offer(c.mu.out.buf)
	if err != nil {
		c.raw.Close() // the reader ends the connection, and reports that messages were lost
	}
	c.sent.Add(uint64(len(c.mu.out.buf)))
	c.mu.out.written()
	c.mu.owes = !sent
	return true, !sent
}

// flush sends the buffer in pieces, each with its own deadline, so that a slow
// member is not mistaken for a dead one. Channel Snapshot has no write
// deadline: the other member's disk may stall, and its alive frames show that
// it is still there.
func (c *connection) flush() error {
	var to io.Writer = c.raw
	if c.mu.writer != nil {
		to = c.mu.writer
	}
	for b := c.mu.out.buf; len(b) > 0 || c.mu.owes; c.mu.owes = false {
		piece := b[:min(len(b), writeBytes)]
		if c.channel != Snapshot {
			if err := c.raw.SetWriteDeadline(time.Now().Add(c.p.o.WriteTimeout)); err != nil {
				return err
			}
		}
		n, err := to.Write(piece)
		c.sent.Add(uint64(n))
		if err != nil {
			return fmt.Errorf("peer: write: %w", err)
		}
		b = b[n:]
	}
	return nil
}

func (c *connection) writeFrame(t frameType, payload []byte) error {
	return c.write(func(w *frameWriter) {
		w.open()
		w.buf = append(w.buf, payload...)
		w.close(t)
	})
}

// ping adds a ping. Its payload, the time since epoch, comes back in the pong.
func (c *connection) ping(w *frameWriter, now time.Time) {
	w.open()
	w.buf = binary.BigEndian.AppendUint64(w.buf, uint64(now.Sub(c.p.epoch)))
	w.close(framePing)
}

// pong answers a ping with its payload and the wall clock.
func (c *connection) pong(payload []byte) error {
	return c.write(func(w *frameWriter) {
		w.open()
		w.buf = append(w.buf, payload[:min(len(payload), 8)]...)
		w.buf = binary.BigEndian.AppendUint64(w.buf, uint64(time.Now().UnixNano()))
		w.close(framePong)
	})
}

// bye sends the reason why this member closes the connection, and closes it.
func (c *connection) bye(r *Refused) {
	c.raw.SetWriteDeadline(time.Now().Add(time.Second)) // also unblocks a stuck writer
	c.writeFrame(frameBye, append([]byte{uint8(r.Reason)}, r.Text[:min(len(r.Text), textBytesMax)]...))
	c.raw.Close()
}

func parseBye(payload []byte) *Refused {
	if len(payload) == 0 {
		return &Refused{Reason: Malformed}
	}
	return &Refused{Reason: Reason(payload[0]), Text: string(payload[1:])}
}

// timeoutReader reads from a connection and fails when nothing arrives for
// ReadTimeout; a frame may take any time as long as bytes arrive. The sender of
// a long frame gets no responses to its pings meanwhile, so timeoutReader sends
// it an alive frame now and then.
type timeoutReader struct {
	conn      *connection
	dismissed *atomic.Pointer[Refused] // nil for an outgoing connection
	deadline  time.Time
	aliveSent time.Time
}

func (r *timeoutReader) Read(b []byte) (int, error) {
	c := r.conn
	now := time.Now()
	timeout := c.p.o.ReadTimeout
	if r.deadline.Sub(now) < timeout-timeout/8 {
		r.deadline = now.Add(timeout)
		if err := c.raw.SetReadDeadline(r.deadline); err != nil {
			return 0, err
		}
	}
	// closeFormer sets dismissed first and then a deadline of its own, so
	// either this check or the deadline ends the read.
	if r.dismissed != nil {
		if why := r.dismissed.Load(); why != nil {
			return 0, why
		}
	}
	n, err := c.raw.Read(b)
	c.received.Add(uint64(n))
	if r.dismissed != nil && now.Sub(r.aliveSent) > timeout/4 && err == nil {
		if !r.aliveSent.IsZero() {
			err = c.writeFrame(frameAlive, nil)
		}
		r.aliveSent = now
	}
	return n, err
}
