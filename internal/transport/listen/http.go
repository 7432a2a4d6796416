package listen

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// HTTP holds what the HTTP servers of a process share: which web pages they serve,
// and how much memory slow clients may hold. The zero value is ready to use. An
// HTTP must not be copied.
type HTTP struct {
	Access  Access
	metrics httpMetrics

	bodies bodies
}

// NewHTTP returns an HTTP whose metrics are in m.
func NewHTTP(a Access, m *metric.Registry) *HTTP { return &HTTP{Access: a, metrics: newHTTPMetrics(m)} }

// Listener returns l for an HTTP/1.1 server: a connection is closed if its client
// takes too long to read.
func (h *HTTP) Listener(l net.Listener) net.Listener { return httpListener{l, h} }

type httpListener struct {
	net.Listener
	http *HTTP
}

func (l httpListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &httpConn{Conn: c, http: l.http}, nil
}

type httpConn struct {
	net.Conn
	http  *HTTP
	until atomic.Int64 // the write deadline, in nanoseconds since 1970
}

// Write allows between one and two times bodyTimeout for each bodyStep bytes. Setting a deadline costs a tenth of a
// write, so several writes share the same deadline.
func (c *httpConn) Write(p []byte) (int, error) {
	if len(p) > bodyStep {
		return c.http.write(p, c.Write, func() { c.Close() })
	}
	if now := time.Now(); c.until.Load() < now.Add(bodyTimeout).UnixNano() {
		if err := c.SetWriteDeadline(now.Add(2 * bodyTimeout)); err != nil {
			return 0, err
		}
	}
	n, err := c.Conn.Write(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.http.metrics.slowBodies.Inc()
	}
	return n, err
}

// SetWriteDeadline is also called by net/http between two requests, and SetDeadline
// when a connection becomes a WebSocket.
func (c *httpConn) SetWriteDeadline(t time.Time) error {
	c.until.Store(t.UnixNano())
	return c.Conn.SetWriteDeadline(t)
}

func (c *httpConn) SetDeadline(t time.Time) error {
	c.until.Store(t.UnixNano())
	return c.Conn.SetDeadline(t)
}

// CloseWrite allows net/http to close a connection without losing the last response.
func (c *httpConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

func (c *httpConn) underlying() net.Conn { return c.Conn }

// connKey is the context key of a request's connection, if net/http serves it.
type connKey struct{}

// Server returns a server for the connections of a Listener: HTTP/1.1, and HTTP/2
// for ports that have no other server for it.
func (h *HTTP) Server(next http.Handler) *http.Server {
	server := &http.Server{
		Handler:           h.Handler(next),
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: 10 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return server
}

// Handler applies the rules of h to next. A server other than Server's must reset a
// stream whose write deadline has passed.
func (h *HTTP) Handler(next http.Handler) http.Handler {
	next = h.Access.guard(next, h.metrics.pagesRefused)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control, stream := http.NewResponseController(w), r.ProtoMajor > 1
		cut := func() { control.SetWriteDeadline(time.Unix(1, 0)) }
		if c, ok := r.Context().Value(connKey{}).(net.Conn); ok {
			if state, ok := ConnectionState(c); ok {
				r.TLS = &state // net/http has not seen the handshake
			}
			if !stream {
				cut = func() { c.Close() }
			}
		}
		if r.Body != http.NoBody {
			b := &requestBody{ReadCloser: r.Body, http: h, control: control, stream: stream, body: body{cut: cut}}
			r.Body = b
			defer h.release(&b.body)
		}
		next.ServeHTTP(&response{w, h, control, cut, stream}, r)
		if stream {
			control.SetWriteDeadline(time.Now().Add(bodyTimeout)) // limits the final flush of buffered data
		}
	})
}
