package rpc

import (
	"sync"
	"time"

	"golang.org/x/net/http2"
)

const (
	// readBytes is the largest number of bytes that one read from the socket returns.
	readBytes = 32 << 10

	// frameTimeout limits the time in which a client sends one frame, or all frames of
	// a header block.
	frameTimeout = 20 * time.Second
)

// input holds the reader's buffers. A connection borrows one while there is something
// to read; most connections are idle and have none.
type input struct {
	c       *conn
	framer  *http2.Framer
	block   block // the header block that is being read
	cached  block // a header block that was found in conn.cache
	buf     [readBytes]byte
	at, end int           // buf[at:end] was not handled yet
	since   time.Duration // when the frame or header block began, relative to conn.opened
	scratch buffer        // for a response that is made on the reader
}

var inputs = sync.Pool{New: func() any {
	in := &input{}
	in.newFramer()
	return in
}}

func (in *input) newFramer() {
	in.framer = http2.NewFramer(nil, in)
	in.framer.SetMaxReadFrameSize(frameBytesMax)
	in.framer.SetReuseFrames()
}

// Read is called by the framer. If it has to wait, the client has sent only a part
// of a frame.
func (in *input) Read(p []byte) (int, error) {
	if in.at == in.end {
		c := in.c
		if c.beforeRead() {
			in.since = time.Since(c.opened)
		}
		n, err := c.nc.Read(in.buf[:])
		for c.park(err) { // the reader cannot be parked in the middle of a frame
			c.unpark()
			if time.Since(c.opened)-in.since > frameTimeout {
				return 0, errSlowFrame
			}
			n, err = c.nc.Read(in.buf[:])
		}
		c.clientActive()
		if in.at, in.end = 0, n; err != nil {
			return 0, err
		}
		if time.Duration(c.lastRead.Load())-in.since > frameTimeout {
			return 0, errSlowFrame
		}
	}
	n := copy(p, in.buf[in.at:in.end])
	in.at += n
	return n, nil
}

var errSlowFrame = connError{http2.ErrCodeEnhanceYourCalm, "a frame took too long"}

// awaitInput waits for the beginning of the next frame. It returns errSilent when the
// client has been silent for parkAfter, and the reader should be parked.
func (c *conn) awaitInput() error {
	if c.in != nil && c.in.block.open {
		return nil
	}
	if c.in == nil || c.in.at == c.in.end {
		if err := c.awaitBytes(); err != nil {
			return err
		}
	}
	c.in.since = time.Duration(c.lastRead.Load())
	return nil
}

func (c *conn) awaitBytes() error {
	c.beforeRead()
	n, err := 0, error(nil)
	for n == 0 && err == nil {
		n, err = c.readIdle()
	}
	switch {
	case c.park(err):
		c.returnInput()
		return errSilent
	case err != nil:
		return err
	case c.parked:
		c.unpark()
	}
	c.clientActive()
	c.in.at, c.in.end = 0, n
	return nil
}

// readIdle reads without holding an input while it waits.
func (c *conn) readIdle() (int, error) {
	if c.socket != nil && !c.parked {
		return c.socket.ReadPooled(c.getBuffer, c.putBuffer)
	}
	c.returnInput()
	n, err := c.nc.Read(c.first[:])
	if n == 0 {
		return 0, err
	}
	return copy(c.borrowInput(), c.first[:n]), nil
}

// beforeRead is called when the reader may have to wait for the client. It starts the
// open batches and writes the responses that are ready. While more than unreadMax is
// unread by the client, it waits. It reports whether it has waited.
func (c *conn) beforeRead() (waited bool) {
	c.startBatches()
	c.flush()
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.out.ready) > unreadMax && !c.out.failed {
		c.drained.Wait()
		waited = true
	}
	return waited
}

func (c *conn) clientActive() { c.lastRead.Store(int64(time.Since(c.opened))) }

func (c *conn) borrowInput() []byte {
	if c.in == nil {
		c.in = inputs.Get().(*input)
		c.in.c = c
	}
	return c.in.buf[:]
}

func (c *conn) returnInput() {
	if c.in != nil {
		c.in.c = nil
		inputs.Put(c.in)
		c.in = nil
	}
}

// dropInput returns the input at the end of the connection.
func (c *conn) dropInput() {
	if c.in != nil {
		// The framer and the block may hold a partial header block.
		c.in.newFramer()
		c.in.block = block{}
		c.returnInput()
	}
}
