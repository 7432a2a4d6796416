package rpc

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// A gRPC client balances its calls over the connections whose handshake is complete. To take itself out of that
// rotation, a server ends the connection, and delays the handshake of the one that replaces it. It recognizes that
// connection as the next one from the same host. If another client of that host comes first, that one is delayed instead.
const (
	reconnectTime = time.Second      // how long the next connection is expected
	diversionMax  = 20 * time.Second // gRPC clients give up a handshake after this time
	diversionPoll = 50 * time.Millisecond
)

// Divert ends the call of ctx in such a way that a gRPC client repeats it once, at another server if it knows one. The
// client avoids this server for as long as unready returns true. The call must have had no effect, and sent nothing.
func Divert(ctx context.Context, unready func() bool) {
	call, ok := ctx.Value(callKey{}).(*transportStream)
	if !ok {
		return
	}
	c := call.c
	c.mu.Lock()
	if !c.keepalive.shuttingDown {
		c.server.diversions.add(diversion{hostOf(c.nc), time.Now(), unready})
		c.startShutdown("not ready")
	}
	if !call.closed {
		c.resetCall((*stream)(call), http2.ErrCodeRefusedStream)
	}
	c.mu.Unlock()
	c.shutdown("not ready")
}

// Reconnect makes the client send its further calls on a new connection, unless this one is younger than age. Open calls
// continue. Handlers reach it through grpc.ServerTransportStreamFromContext.
func (t *transportStream) Reconnect(age time.Duration) {
	if c := t.c; !c.shared && time.Since(c.opened) >= age {
		c.shutdown("reconnect")
	}
}

// diversion is a client that Divert has sent away, and that has not reconnected yet.
type diversion struct {
	host    string
	at      time.Time
	unready func() bool
}

type diversions struct {
	mu      sync.Mutex
	pending []diversion
}

func (ds *diversions) add(d diversion) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.pending = append(ds.pending, d)
}

// take removes and returns the diversion that a new connection belongs to.
func (ds *diversions) take(nc net.Conn) (diversion, bool) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.pending = slices.DeleteFunc(ds.pending, func(d diversion) bool { return time.Since(d.at) > reconnectTime })
	for i, d := range ds.pending {
		if d.host == hostOf(nc) {
			ds.pending = slices.Delete(ds.pending, i, i+1)
			return d, true
		}
	}
	return diversion{}, false
}

// hostOf returns the remote host of a connection, or "" for a Unix socket.
func hostOf(nc net.Conn) string {
	host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	return host
}

// awaitReady delays the handshake of a client that was diverted.
func (c *conn) awaitReady() {
	if c.shared {
		return
	}
	d, diverted := c.server.diversions.take(c.nc)
	for diverted && time.Since(d.at) < diversionMax && d.unready() && !c.server.isDraining() {
		time.Sleep(diversionPoll)
	}
}

func (s *Server) isDraining() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.draining
}
