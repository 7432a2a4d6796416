package rpc

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

const (
	tableBytes    = 4096 // size of the HPACK dynamic table for request headers
	lingerTimeout = time.Second

	// streamsMax limits the open calls of a connection, even if its options set no limit.
	streamsMax = 1 << 17

	// abandonedMax limits canceled calls whose handlers still run. A connection at the limit cannot
	// open new calls.
	abandonedMax = 1000

	// uselessMax limits consecutive frames that carry neither a request nor a response.
	uselessMax = 10_000

	// settingsMax limits the settings in one frame. HTTP/2 defines fewer than ten.
	settingsMax = 100

	// A new initial window changes the window of every open call. Clients do so a few
	// times while they measure the network. This limits the changes of all calls
	// during the life of a connection.
	windowChangesMax = 4 << 20
)

// conn is one connection.
type conn struct {
	server  *Server
	options *Options

	// Immutable after the handshake.
	nc     net.Conn
	socket nonblocking // nc, if it can read and write without waiting; or nil
	peer   peer.Peer
	opened time.Time
	shared bool // many clients share the connection: see Pipe

	// Owned by the reader.
	in        *input // nil while the reader waits for the client
	getBuffer func() []byte
	putBuffer func()
	first     [1]byte // read buffer while idle, if the reader is parked or socket is nil
	parked    bool    // the client has been silent, and the reader has a small stack
	decoder   hpack.Decoder
	cache     []cachedBlock
	head      *head       // headers of the last request
	former    formerHead  // dropped when the reader is parked
	batches   []openBatch // batches that have not been started yet

	lastRead atomic.Int64 // when the client last sent something, in ns since opened
	handling atomic.Int32 // unary calls on workers
	running  sync.WaitGroup

	caller atomic.Pointer[caller] // cached result of Caller for a recent call

	mu      sync.Mutex
	drained sync.Cond // signals that output was written or has failed

	// Guarded by mu.
	out           output
	calls         map[uint32]*stream
	carrier       *carrier // nil without a call stream
	abandoned     int
	lastID        uint32 // highest ID of the client's streams
	closed        closedStreams
	discards      []discard // oldest first
	useless       int
	windowChanges int // changes of calls' windows by settings
	keepalive     keepalive

	requestBytes int // charged to open calls: see memory.go
	urgentBytes  int // the part of requestBytes that is charged to urgent calls
	reported     int // requestBytes + out.pending, as last added to the server's total

	receiveWindow int // bytes that the client may send
	grantsLeft    int
	grantQueue    []*stream // calls that wait for a wider window, oldest first; those with wanted 0 were canceled
	grantsQueued  int       // calls of grantQueue that were not canceled

	established bool
	final       bool // the last GOAWAY frame was sent; it names the last stream that is served
	closing     bool // further frames are ignored
	ended       bool
}

// nonblocking is a connection that can read and write without waiting.
type nonblocking interface {
	// TryWrite writes as much as the socket accepts without waiting, which may be nothing.
	TryWrite(p []byte) (int, error)

	// ReadPooled waits until it can read. It calls getBuffer for a buffer before it tries,
	// and putBuffer before it waits.
	ReadPooled(getBuffer func() []byte, putBuffer func()) (int, error)

	CloseWrite() error
}

// connError ends a connection. The client receives it in a GOAWAY frame.
type connError struct {
	code http2.ErrCode
	why  string
}

func (e connError) Error() string { return fmt.Sprintf("rpc: %s: %v", e.why, e.code) }

func protocolError(why string) error { return connError{http2.ErrCodeProtocol, why} }

func newConn(server *Server, nc net.Conn) *conn {
	o := &server.options
	c := &conn{server: server, options: o, nc: nc, opened: time.Now(), calls: map[uint32]*stream{}}
	_, c.shared = nc.(pipeConn)
	c.drained.L = &c.mu
	c.getBuffer, c.putBuffer = c.borrowInput, c.returnInput
	c.receiveWindow = int(o.ConnectionWindowBytes)
	c.grantsLeft = o.GrantBytesMax
	c.out.window, c.out.streamWindow, c.out.headerListMax = initialWindow, initialWindow, math.MaxUint32
	c.out.backlog = newBacklog()

	c.decoder = *hpack.NewDecoder(tableBytes, c.field) // embedded: a small object of its own would keep a page of the heap
	c.decoder.SetMaxStringLength(int(o.HeaderBytesMax))
	return c
}

// serve handles a connection from its handshake to its end.
func (c *conn) serve() {
	c.awaitReady()
	if c.handshake() != nil {
		c.end() // the client could not read a GOAWAY frame yet
		return
	}
	c.serveRequests()
}

// serveRequests serves the client until the connection ends. After a period of silence
// another goroutine takes over: a goroutine that only waits has a small stack, one
// that has served calls a large one, and most connections are idle.
func (c *conn) serveRequests() {
	err := c.read()
	if errors.Is(err, errSilent) {
		go c.serveRequests()
		return
	}
	c.closeWithError(err)
	c.end()
}

// handshake exchanges settings and reads the preface of the client.
func (c *conn) handshake() error {
	if err := c.nc.SetDeadline(time.Now().Add(c.options.HandshakeTimeout)); err != nil {
		return err
	}
	c.peer.Addr, c.peer.LocalAddr = c.nc.RemoteAddr(), c.nc.LocalAddr()
	if c.shared {
		c.peer.AuthInfo = inPipe{}
	} else if tlsOf := c.options.TLS; tlsOf != nil {
		if state, secure := tlsOf(c.nc); secure {
			c.peer.AuthInfo = credentials.TLSInfo{
				State:          state,
				CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
			}
		}
	}
	c.socket, _ = c.nc.(nonblocking)

	c.mu.Lock()
	c.sendSettings()
	c.mu.Unlock()

	preface := make([]byte, len(http2.ClientPreface))
	if err := c.awaitInput(); err != nil {
		return err
	}
	if _, err := io.ReadFull(c.in, preface); err != nil {
		return err
	}
	if string(preface) != http2.ClientPreface {
		c.closeWithError(protocolError("bogus greeting"))
		return errors.New("rpc: bogus greeting")
	}
	return nil
}

// sendSettings sends the settings and widens the connection's window.
func (c *conn) sendSettings() {
	o := c.options
	settings := []http2.Setting{{ID: http2.SettingMaxHeaderListSize, Val: o.HeaderBytesMax}}
	if o.ConcurrentStreamsMax != math.MaxUint32 {
		settings = append(settings, http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: o.ConcurrentStreamsMax})
	}
	if o.StreamWindowBytes != initialWindow {
		settings = append(settings, http2.Setting{ID: http2.SettingInitialWindowSize, Val: o.StreamWindowBytes})
	}
	c.out.settings(settings)
	if n := int(o.ConnectionWindowBytes) - initialWindow; n > 0 {
		c.out.windowUpdate(0, n)
	}
}

// abort closes the connection at once.
func (c *conn) abort() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closing = true
	c.nc.Close()
}

// closeWithError sends the reason in a GOAWAY frame, unless the client has closed the
// connection, and then reads for a moment: closing a socket with unread input would
// discard the frame.
func (c *conn) closeWithError(err error) {
	var ours connError
	var theirs http2.ConnectionError
	var stream http2.StreamError
	switch {
	case errors.As(err, &ours):
	case errors.As(err, &theirs):
		ours = connError{http2.ErrCode(theirs), "broken frame"}
	case errors.As(err, &stream):
		ours = connError{stream.Code, "broken headers"}
	case errors.Is(err, http2.ErrFrameTooLarge):
		ours = connError{http2.ErrCodeFrameSize, "frame too large"}
	default:
		return
	}
	if ours.code == http2.ErrCodeEnhanceYourCalm {
		c.server.metrics.refused.Inc()
	}
	c.mu.Lock()
	c.closing = true
	c.closeCalls()
	c.out.goAway(c.lastID, ours.code, ours.why)
	c.mu.Unlock()
	c.flush()
	c.mu.Lock()
	if c.socket != nil && !c.out.writing {
		_ = c.socket.CloseWrite() // fails if the client has gone
	}
	c.mu.Unlock()
	if c.nc.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
		io.Copy(io.Discard, c.nc)
	}
}

// end closes the connection and waits for its handlers.
func (c *conn) end() {
	defer c.server.running.Done()
	defer c.server.remove(c)
	c.dropInput()
	c.mu.Lock()
	c.closing, c.ended, c.out.failed = true, true, true
	c.keepalive.stop()
	c.closeCalls()
	c.drained.Broadcast()
	c.mu.Unlock()
	c.nc.Close()
	c.startBatches()
	c.running.Wait()
	c.server.metrics.held.Add(-int64(c.reported)) // all calls have ended
}
