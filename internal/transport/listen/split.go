package listen

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

// HTTP2 is the prefix of every HTTP/2 connection.
const HTTP2 = http2.ClientPreface

// Splitter sorts the connections of a listener by the first bytes that the client
// sends: those that begin with a prefix, such as the preface of HTTP/2, and all
// others. Both may be in clear text or under TLS. Reading a sorted connection
// yields everything that the client has sent.
type Splitter struct {
	// Immutable after Split.
	from     net.Listener
	prefix   string
	timeout  time.Duration
	matching *side
	others   *side
	ctx      context.Context // ends with Close
	shut     func() error    // closes the underlying listener

	open    atomic.Int32 // sides that are not closed
	running sync.WaitGroup
}

const (
	prefixTimeout = 10 * time.Second // time limit for the first bytes of a connection
	headBytes     = 512              // size of the buffer in which the prefix is read
)

// Split takes over l. Closing one side closes connections of that side only;
// once both are closed, l is closed too.
//
// Split calls Keep for the other connections. The server of the matching ones
// calls it once a client has made a request.
func Split(l net.Listener, prefix string) *Splitter { return split(l, prefix, prefixTimeout) }

func split(l net.Listener, prefix string, timeout time.Duration) *Splitter {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Splitter{from: l, prefix: prefix, timeout: timeout, ctx: ctx}
	s.shut = sync.OnceValue(func() error {
		cancel()
		return l.Close()
	})
	s.matching, s.others = newSide(s), newSide(s)
	s.open.Store(2)
	s.running.Go(s.accept)
	return s
}

// Matching returns the listener of connections that begin with the prefix.
func (s *Splitter) Matching() net.Listener { return s.matching }

// Others returns the listener of all other connections.
func (s *Splitter) Others() net.Listener { return s.others }

// Close closes the underlying listener and all connections that were not accepted,
// and waits until their goroutines have ended. It does not affect accepted ones.
func (s *Splitter) Close() error {
	err := s.shut()
	s.running.Wait()
	return err
}

func (s *Splitter) accept() {
	for {
		c, err := s.from.Accept()
		if err != nil {
			s.shut() // a Listener retries temporary errors, so this error is final
			return
		}
		s.running.Go(func() { s.sort(c) })
	}
}

// sort reads the first bytes of c and passes it to one of the sides.
func (s *Splitter) sort(c net.Conn) {
	stop := context.AfterFunc(s.ctx, func() { c.Close() })
	head, matches, err := s.readHead(c)
	if !stop() || err != nil || c.SetReadDeadline(time.Time{}) != nil {
		c.Close()
		return
	}
	if matches && s.prefix == HTTP2 {
		c = newSecureSocket(c)
	}
	sorted := newReplay(c, head)
	if matches {
		s.matching.deliver(sorted)
		return
	}
	Keep(sorted)
	s.others.deliver(sorted)
}

// readHead reads until it is certain whether c begins with the prefix.
func (s *Splitter) readHead(c net.Conn) (head []byte, matches bool, err error) {
	if err := c.SetReadDeadline(time.Now().Add(s.timeout)); err != nil {
		return nil, false, err
	}
	head = make([]byte, 0, headBytes)
	for {
		n, err := c.Read(head[len(head):cap(head)])
		head = head[:len(head)+n]
		known := min(len(head), len(s.prefix))
		switch {
		case string(head[:known]) != s.prefix[:known]:
			return head, false, nil
		case known == len(s.prefix):
			return head, true, nil
		case err != nil:
			return nil, false, err
		}
	}
}

// side is one of the two listeners of a Splitter.
type side struct {
	splitter *Splitter
	ready    chan net.Conn
	ctx      context.Context // ends with Close, and with the splitter's
	close    func()
}

func newSide(s *Splitter) *side {
	ctx, cancel := context.WithCancel(s.ctx)
	return &side{splitter: s, ready: make(chan net.Conn), ctx: ctx, close: sync.OnceFunc(func() {
		cancel()
		if s.open.Add(-1) == 0 {
			s.shut()
		}
	})}
}

func (s *side) deliver(c net.Conn) {
	select {
	case s.ready <- c:
	case <-s.ctx.Done():
		c.Close()
	}
}

// Accept waits for the next connection of this side.
func (s *side) Accept() (net.Conn, error) {
	select {
	case c := <-s.ready:
		return c, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr returns the address of the underlying listener.
func (s *side) Addr() net.Addr { return s.splitter.from.Addr() }

// Close closes the connections of this side that were not accepted.
func (s *side) Close() error {
	s.close()
	return nil
}
