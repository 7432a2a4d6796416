package rpc

import (
	"slices"

	"golang.org/x/net/http2"
)

// growWindow widens the window of a call for the rest of a message, as soon as
// enough of GrantBytesMax is left. c.mu is held.
func (c *conn) growWindow(s *stream, rest int) {
	more := rest - s.receiveWindow
	if more <= 0 || s.wanted > 0 {
		return
	}
	// A call is granted either nothing or enough for its whole message. So each call
	// with a grant can complete, and then returns it for the next one in the queue.
	if s.granted > 0 {
		c.grant(s, more) // padding has used part of the grant
		return
	}
	s.wanted = more
	c.grantsQueued++
	c.grantQueue = append(c.grantQueue, s)
	c.grantNext()
}

func (c *conn) grant(s *stream, more int) {
	c.grantsLeft -= more
	s.granted += more
	s.receiveWindow += more
	c.out.windowUpdate(s.id, more)
}

func (c *conn) grantNext() {
	for len(c.grantQueue) > 0 && c.grantQueue[0].wanted <= c.grantsLeft {
		s := c.grantQueue[0]
		if c.grantQueue = c.grantQueue[1:]; s.wanted > 0 {
			c.grant(s, s.wanted)
			s.wanted = 0
			c.grantsQueued--
		}
	}
}

// returnGrant releases the grant of a call whose message is complete or canceled.
// c.mu is held.
func (c *conn) returnGrant(s *stream) {
	if s.wanted > 0 {
		c.grantsQueued--
	}
	c.grantsLeft += s.granted
	s.granted, s.wanted = 0, 0
	if len(c.grantQueue) > 2*c.grantsQueued { // most were canceled
		c.grantQueue = slices.DeleteFunc(c.grantQueue, func(s *stream) bool { return s.wanted == 0 })
	}
	c.grantNext()
}

// refill widens the window of a stream after its handler has received something.
// c.mu is held.
func (c *conn) refill(s *stream) {
	usual := int(c.options.StreamWindowBytes)
	more := usual + s.granted - len(s.unread()) - s.receiveWindow
	if more >= usual/2 && !s.receivedAll && !s.closed {
		s.receiveWindow += more
		c.out.windowUpdate(s.id, more)
	}
}

// changeWindows changes the window of new and of open streams.
func (c *conn) changeWindows(to int) error {
	if c.windowChanges += len(c.calls); c.windowChanges > windowChangesMax {
		return connError{http2.ErrCodeEnhanceYourCalm, "too many changes of the initial window"}
	}
	by := to - c.out.streamWindow
	c.out.streamWindow = to
	for _, s := range c.calls {
		if by > 0 && s.sendWindow > windowMax-by {
			return connError{http2.ErrCodeFlowControl, "a stream's window overflows"}
		}
		s.sendWindow += by
		c.queue(s)
	}
	return nil
}

func (c *conn) processWindowUpdate(f *http2.WindowUpdateFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	by := int(f.Increment)
	if f.StreamID == 0 {
		if c.out.window > windowMax-by {
			return connError{http2.ErrCodeFlowControl, "the connection's window overflows"}
		}
		c.out.window += by
		c.sendQueued()
		return c.uselessFrame()
	}
	if f.StreamID > c.lastID {
		return protocolError("window of a stream that was not opened")
	}
	if s := c.calls[f.StreamID]; s != nil {
		if s.sendWindow > windowMax-by {
			c.resetCall(s, http2.ErrCodeFlowControl)
			return nil
		}
		s.sendWindow += by
		c.queue(s)
		c.sendQueued()
	}
	return c.uselessFrame()
}

// brokenUpdate resets a stream that has received a window update of zero.
func (c *conn) brokenUpdate(e http2.StreamError) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch s := c.calls[e.StreamID]; {
	case s != nil:
		c.resetCall(s, e.Code)
	case e.StreamID > c.lastID:
		return protocolError("window of a stream that was not opened")
	default:
		c.out.resetStream(e.StreamID, e.Code)
	}
	return c.uselessFrame()
}
