// Package listen opens the sockets of a server, with TLS where the address asks for
// it, and separates the protocols that share a port. It limits the number of
// connections, and for HTTP it decides which web pages are served (Access) and how
// much memory slow clients may hold (HTTP).
//
// LI1: a connection that Accept returns has passed every rule of TLS, also if it
// resumes a session. All ports use the same code.
// LI2: a slow or silent client never delays another, and is disconnected if its
// handshake takes longer than the timeout.
// LI3: after Close returns, no goroutine of the listener is left.
package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// Options configures Listen. The zero value is valid, except that TLS needs Credentials.
type Options struct {
	// Credentials serve https and unixs addresses.
	Credentials *Credentials

	// Sockets lends the sockets, which then outlast the listener. Default: the listener has its own.
	Sockets *socket.Pool

	ReusePort    bool // set SO_REUSEPORT
	ReuseAddress bool // set SO_REUSEADDR on systems where Go does not

	HandshakeTimeout time.Duration // default 10 s
	PendingMax       int           // handshakes in progress; one more closes the oldest; default 4096

	// Limit bounds the connections of this listener and others; nil: no limit. This
	// listener leaves Reserve connections of it to the others. Unless KeepAll is set,
	// Keep must be called for each connection whose client has made a request.
	Limit   *Limit
	Reserve int
	KeepAll bool

	// Metrics count the bytes that clients send and receive. Default: not exported.
	Metrics *metric.Registry

	// Rejected is called for each connection that was not accepted, or was closed while idle to admit another. If
	// accepting fails, it receives the address of the socket. Calls may be concurrent.
	Rejected func(remote net.Addr, err error)
}

// Listener is a net.Listener that accepts connections on several sockets. Those
// with TLS have completed their handshake.
type Listener struct {
	// Immutable after Listen.
	options Options
	urls    []url.URL
	traffic traffic
	sockets []net.Listener
	ready   chan net.Conn
	pending *socket.PendingConnections // handshakes in progress
	ctx     context.Context            // ends with Close
	cancel  context.CancelFunc

	running sync.WaitGroup
}

// modes are the ways in which a socket accepts connections.
type modes struct{ plain, secure bool }

// Listen opens one socket for each address of urls. An address that is listed
// both with and without TLS accepts both. The caller closes the listener.
func Listen(ctx context.Context, urls []url.URL, o Options) (*Listener, error) {
	if o.HandshakeTimeout == 0 {
		o.HandshakeTimeout = 10 * time.Second
	}
	if o.PendingMax == 0 {
		o.PendingMax = 4096
	}
	if o.Rejected == nil {
		o.Rejected = func(net.Addr, error) {}
	}

	type address struct{ network, name string }
	accepts := make(map[address]modes)
	var order []address
	for _, u := range urls {
		network, name, secure, err := Address(u)
		if err != nil {
			return nil, err
		}
		if secure && o.Credentials == nil {
			return nil, fmt.Errorf("listen: %s needs a certificate", u.String())
		}
		a := address{network, name}
		if !slices.Contains(order, a) {
			order = append(order, a)
		}
		m := accepts[a]
		accepts[a] = modes{m.plain || !secure, m.secure || secure}
	}
	if len(order) == 0 {
		return nil, errors.New("listen: no address")
	}

	l := &Listener{options: o, traffic: newTraffic(o.Metrics), ready: make(chan net.Conn), pending: socket.NewPendingConnections(o.PendingMax)}
	for _, a := range order {
		socket, err := open(ctx, a.network, a.name, o)
		if err != nil {
			for _, s := range l.sockets {
				s.Close()
			}
			return nil, err
		}
		l.sockets = append(l.sockets, socket)
	}
	for _, u := range urls {
		network, name, _, _ := Address(u)
		if a, ok := l.sockets[slices.Index(order, address{network, name})].Addr().(*net.TCPAddr); ok {
			u.Host = net.JoinHostPort(u.Hostname(), strconv.Itoa(a.Port))
		}
		l.urls = append(l.urls, u)
	}
	l.ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	for i, a := range order {
		l.running.Go(func() { l.accept(l.sockets[i], accepts[a]) })
	}
	return l, nil
}

// Dial connects to a URL: in clear text, or by the function secured if the scheme
// requires TLS.
func Dial(ctx context.Context, address string, secured func(ctx context.Context, network, name string) (net.Conn, error)) (net.Conn, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	network, name, secure, err := Address(*u)
	switch {
	case err != nil:
		return nil, err
	case secure:
		return secured(ctx, network, name)
	}
	return resolve.Dial(ctx, network, name)
}

// Address returns the network and address of u, to listen on or to dial. For unix
// sockets, host and path together are the name of a file, relative to the working
// directory unless the host is empty.
func Address(u url.URL) (network, name string, secure bool, err error) {
	switch u.Scheme {
	case "http", "https":
		return "tcp", u.Host, u.Scheme == "https", nil
	case "unix", "unixs":
		return "unix", u.Host + u.Path, u.Scheme == "unixs", nil
	}
	return "", "", false, fmt.Errorf("listen: %s: the scheme must be http, https, unix or unixs", u.String())
}

func open(ctx context.Context, network, name string, o Options) (net.Listener, error) {
	if pool := o.Sockets; pool != nil {
		o.Sockets = nil
		return pool.Borrow(name, func() (net.Listener, error) { return open(ctx, network, name, o) })
	}
	if network == "unix" {
		if err := removeStale(ctx, name); err != nil {
			return nil, err
		}
	}
	lc := net.ListenConfig{Control: func(network, _ string, raw syscall.RawConn) error {
		if network == "unix" {
			return nil
		}
		return reuse(raw, o.ReusePort, o.ReuseAddress)
	}}
	l, err := socket.Listen(ctx, lc, network, name)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("listen: %w", &socket.InUseError{Address: name, Holder: holder(name), Err: err})
	}
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil, fmt.Errorf("listen: %s is not an address of this machine%s: %w", name, ownAddresses(), err)
	}
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	return l, nil
}

// ownAddresses returns ", which has ADDRESS, ADDRESS".
func ownAddresses() string {
	all, err := net.InterfaceAddrs()
	if err != nil || len(all) == 0 {
		return ""
	}
	var texts []string
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
			texts = append(texts, n.IP.String())
		}
	}
	return ", which has " + strings.Join(texts, ", ")
}

// removeStale deletes the socket file that a killed process left behind. It refuses
// to delete other files and sockets on which a process still listens.
func removeStale(ctx context.Context, name string) error {
	info, err := os.Lstat(name)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil && info.Mode()&os.ModeSocket == 0 {
		return fmt.Errorf("listen: %s exists and is not a socket", name)
	}
	var d net.Dialer
	if c, err := d.DialContext(ctx, "unix", name); err == nil {
		c.Close()
		return fmt.Errorf("listen: %s is in use: %w", name, syscall.EADDRINUSE)
	}
	if err := os.Remove(name); err != nil {
		return fmt.Errorf("listen: remove a stale socket: %w", err)
	}
	return nil
}

// Accept waits for the next connection.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.ready:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr returns the first address.
func (l *Listener) Addr() net.Addr { return l.sockets[0].Addr() }

// Addrs returns all addresses, in the order given.
func (l *Listener) Addrs() []net.Addr {
	all := make([]net.Addr, len(l.sockets))
	for i, s := range l.sockets {
		all[i] = s.Addr()
	}
	return all
}

// URLs returns the URLs given to Listen, with the ports that the system has chosen
// instead of port 0.
func (l *Listener) URLs() []url.URL { return l.urls }

// Close closes the sockets and all connections that were not accepted, and waits
// until their goroutines have ended. It does not affect accepted connections.
func (l *Listener) Close() error {
	l.cancel()
	var errs []error
	for _, s := range l.sockets {
		if err := s.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	l.running.Wait()
	return errors.Join(errs...)
}

// accept accepts the connections of one socket. Everything that may wait for the
// client runs in a goroutine of its own.
func (l *Listener) accept(from net.Listener, m modes) {
	report := func(err error) { l.options.Rejected(from.Addr(), fmt.Errorf("listen: accept: %w", err)) }
	for {
		c, err := socket.Accept(l.ctx, from, report)
		if err != nil {
			return
		}
		var taken *slot
		if limit := l.options.Limit; limit != nil {
			if taken, err = limit.add(c, l.options.Reserve, l.traffic.connections); err != nil {
				c.Close()
				l.options.Rejected(c.RemoteAddr(), err)
				continue
			}
		}
		if taken != nil && taken.displaced != nil {
			l.options.Rejected(taken.displaced, errSilent)
		}
		c = newSocket(counted{Conn: c, traffic: l.traffic, slot: taken, closed: new(atomic.Bool)})
		if !m.secure {
			l.deliver(c)
			continue
		}

		remove := l.pending.Add(c)
		l.running.Go(func() {
			ready, err := l.handshake(c, m)
			remove()
			if err != nil {
				c.Close()
				if l.ctx.Err() == nil {
					if errors.Is(err, net.ErrClosed) {
						err = errDisplaced
					}
					l.options.Rejected(c.RemoteAddr(), err)
				}
				return
			}
			l.deliver(ready)
		})
	}
}

func (l *Listener) deliver(c net.Conn) {
	if l.options.KeepAll {
		Keep(c)
	}
	select {
	case l.ready <- c:
	case <-l.ctx.Done():
		c.Close()
	}
}

// recordHandshake is the first byte of every TLS connection. No other protocol here
// begins with it.
const recordHandshake = 0x16

// handshake completes the TLS handshake, unless clear text is allowed and the client
// uses it.
func (l *Listener) handshake(c net.Conn, m modes) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.ctx, l.options.HandshakeTimeout)
	defer cancel()
	if m.plain {
		var first [1]byte
		stop := context.AfterFunc(ctx, func() { c.SetReadDeadline(time.Unix(1, 0)) })
		_, err := io.ReadFull(c, first[:])
		if !stop() {
			return nil, fmt.Errorf("listen: the client sent nothing: %w", context.Cause(ctx))
		}
		if err != nil {
			return nil, err
		}
		c = newReplay(c, first[:])
		if first[0] != recordHandshake {
			return c, nil
		}
	}
	secured := tls.Server(c, l.options.Credentials.Server())
	if err := secured.HandshakeContext(ctx); err != nil {
		answerPlain(err)
		return nil, handshakeError{err, secured.ConnectionState().ServerName}
	}
	return secured, l.options.Credentials.Track(secured)
}

// answerPlain explains to a client that uses http instead of https why its
// connection is closed.
func answerPlain(err error) {
	var text tls.RecordHeaderError
	if !errors.As(err, &text) || text.Conn == nil {
		return
	}
	switch string(text.RecordHeader[:]) {
	case "GET /", "HEAD ", "POST ", "PUT /", "OPTIO", "DELET":
		text.Conn.SetWriteDeadline(time.Now().Add(time.Second))
		io.WriteString(text.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nthis port speaks https, not http\n")
	}
}

// counted counts the bytes of a connection.
type counted struct {
	net.Conn
	traffic
	slot   *slot // nil: no limit
	closed *atomic.Bool
}

func (c *counted) isClosed() bool { return c.closed.Load() }

func (c *counted) limitSlot() *slot { return c.slot }

// Close closes the connection, which then no longer counts towards the limit.
func (c *counted) Close() error {
	c.closed.Store(true)
	err := c.Conn.Close()
	if p := c.slot; p != nil {
		p.limit.mu.Lock()
		defer p.limit.mu.Unlock()
		p.release()
	}
	return err
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(uint64(n))
	c.slot.touch()
	return n, err
}

func (c *counted) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.sent.Add(uint64(n))
	return n, err
}

// unwrap returns the TLS connection or socket of a connection that this package has
// wrapped. It must not be read from: the wrapper may hold bytes that were read
// already.
func unwrap(c net.Conn) net.Conn {
	for {
		wrapper, ok := c.(interface{ underlying() net.Conn })
		if !ok {
			return c
		}
		c = wrapper.underlying()
	}
}

// ConnectionState returns the TLS state of a connection that a Listener has
// accepted. It returns false if c is in clear text.
func ConnectionState(c net.Conn) (tls.ConnectionState, bool) {
	if secured, ok := unwrap(c).(*tls.Conn); ok {
		return secured.ConnectionState(), true
	}
	return tls.ConnectionState{}, false
}

var errDisplaced = errors.New("listen: too many handshakes in progress: closed the oldest")
