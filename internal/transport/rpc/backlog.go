package rpc

import (
	"encoding/binary"
	"math"
	"time"
)

// backlog limits the bytes of large messages in flight to the client, so that events, keep-alives and other
// small messages on the same connection do not arrive after megabytes.
//
// The windows of HTTP/2 do not provide this limit: clients grant up to 16 MiB, and the buffers of both kernels
// take as much. So while several calls are open, a ping follows every markBytes of data. Its acknowledgement
// shows that the client has read everything before it, and how long that took. If that is much longer than the
// fastest round trip, the data is queued somewhere on the path, and the limit shrinks. On a network with long
// round trips the limit grows until the bandwidth is used.
//
// With ten readers of 5 MB on one connection, half of the events arrive within 7 ms instead of 20.
type backlog struct {
	limit    int // maximum bytes in flight
	marked   int // bytes whose ping has not been acknowledged
	unmarked int // bytes since the last ping
	fastest  time.Duration
}

const (
	markBytes  = 128 << 10
	backlogMin = 1 << 20 // bytes
	delayMin   = time.Millisecond

	markPing = 'm' // first byte of these pings; the time since conn.opened follows
)

func newBacklog() backlog { return backlog{limit: backlogMin, fastest: math.MaxInt64} }

func (b *backlog) full() bool { return b.marked >= b.limit }

// mark counts sent bytes of large messages, and queues a ping after every markBytes. c.mu is held.
func (c *conn) mark(bytes int) {
	b := &c.out.backlog
	if b.unmarked += bytes; b.unmarked < markBytes || len(c.calls) < 2 {
		return
	}
	b.unmarked = 0
	b.marked += markBytes
	var data [8]byte
	binary.BigEndian.PutUint64(data[:], uint64(time.Since(c.opened)))
	data[0] = markPing // the duration never needs its most significant byte
	c.out.ping(0, data)
}

// marked adjusts the limit when a ping from mark is acknowledged. It returns false for other pings. c.mu is held.
func (c *conn) marked(data [8]byte) bool {
	b := &c.out.backlog
	if data[0] != markPing || b.marked == 0 {
		return false
	}
	data[0] = 0
	took := time.Since(c.opened) - time.Duration(binary.BigEndian.Uint64(data[:]))
	b.fastest = min(b.fastest, took)
	b.marked -= markBytes
	switch delay := took - b.fastest; {
	case delay < b.fastest/4+delayMin:
		b.limit = min(b.limit+markBytes, windowMax)
	case delay > b.fastest/2+2*delayMin:
		b.limit = max(b.limit-b.limit/8, backlogMin)
	}
	c.sendQueued()
	return true
}
