package socket

import (
	"container/list"
	"net"
	"sync"
)

// This file limits how many connections wait for their clients to do something first, such
// as a handshake.

// PendingConnections holds connections whose clients have to do something first. If there are too many,
// the oldest is closed: a working client takes a moment only.
type PendingConnections struct {
	max int

	mu    sync.Mutex
	conns list.List // net.Conn values, oldest first
}

// NewPendingConnections returns an empty set that holds at most max connections.
func NewPendingConnections(max int) *PendingConnections { return &PendingConnections{max: max} }

// Add adds c, until remove is called.
func (p *PendingConnections) Add(c net.Conn) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conns.Len() >= p.max {
		p.conns.Remove(p.conns.Front()).(net.Conn).Close()
	}
	e := p.conns.PushBack(c)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.conns.Remove(e) // has no effect if c was closed
	}
}
