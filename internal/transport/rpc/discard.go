package rpc

import (
	"slices"

	"golang.org/x/net/http2"
)

// A handler may respond before it has read the body of an HTTP request, usually to reject it. HTTP/2 lets the server then
// reset the stream, but Java's client ignores a response until it has sent its whole request, and waits forever. So the
// server lets the client finish, and discards what it sends. Such an upload holds no memory besides its entry here.
const (
	discardBytesMax = 16 << 20 // the rest of a larger body is rejected with a reset
	discardsMax     = 64       // for each connection; the oldest upload is reset first
)

// discard is an upload whose response is complete.
type discard struct {
	id   uint32
	left int // bytes that the client may still send
}

// discardRest ends the request of a stream whose response is complete. c.mu is held.
func (c *conn) discardRest(s *stream) {
	if s.head.contentLength-s.receivedBytes > discardBytesMax {
		c.out.resetStream(s.id, http2.ErrCodeNo)
		return
	}
	if len(c.discards) == discardsMax {
		c.out.resetStream(c.discards[0].id, http2.ErrCodeNo)
		c.forgetDiscard(c.discards[0].id)
	}
	c.discards = append(c.discards, discard{s.id, discardBytesMax})
	c.out.windowUpdate(s.id, discardBytesMax)
}

// discarded reports whether a frame belongs to an upload that is being discarded. c.mu is held.
func (c *conn) discarded(f *http2.DataFrame) bool {
	i := slices.IndexFunc(c.discards, func(d discard) bool { return d.id == f.StreamID })
	if i < 0 {
		return false
	}
	c.discards[i].left -= int(f.Length)
	switch {
	case f.StreamEnded():
		c.forgetDiscard(f.StreamID)
	case c.discards[i].left < 0:
		c.out.resetStream(f.StreamID, http2.ErrCodeNo)
		c.forgetDiscard(f.StreamID)
	}
	return true
}

// countDiscarded limits the small frames of discarded uploads, which would otherwise cost more work than their bytes.
func (c *conn) countDiscarded(size int) error {
	if size < 1<<10 {
		return c.uselessFrame()
	}
	return nil
}

func (c *conn) forgetDiscard(id uint32) {
	c.discards = slices.DeleteFunc(c.discards, func(d discard) bool { return d.id == id })
}
