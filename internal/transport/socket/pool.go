package socket

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
)

// Pool keeps listening sockets open while one server after another uses them. Between two servers, new connections
// wait in the backlog. The zero value is an empty pool. Its methods must not be called concurrently.
type Pool struct {
	sockets map[string]*pooled // by address
	final   bool
}

// pooled is a socket of a Pool. It has its own goroutine, because only closing a socket interrupts its Accept.
type pooled struct {
	net.Listener
	accepted chan accepted
	lent     atomic.Bool
	close    func() error // also waits for the goroutine
	closed   context.Context
}

type accepted struct {
	conn net.Conn
	err  error
}

// Borrow returns a listener for the socket with an address. It calls open if there is none yet. Closing the listener
// returns the socket to the pool, and must precede the next Borrow of that address.
func (p *Pool) Borrow(address string, open func() (net.Listener, error)) (net.Listener, error) {
	s := p.sockets[address]
	if s == nil {
		l, err := open()
		if err != nil || p.final {
			return l, err
		}
		if p.sockets == nil {
			p.sockets = map[string]*pooled{}
		}
		s = newPooled(l)
		p.sockets[address] = s
	}
	return s.lend(p.final), nil
}

// Finish makes the next borrowers the last: closing their listeners closes the sockets.
func (p *Pool) Finish() { p.final = true }

// RejectUnused closes each new connection to the sockets that are not borrowed, until stop is called.
func (p *Pool) RejectUnused() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, s := range p.sockets {
		if s.lent.Load() {
			continue
		}
		l := s.lend(false)
		context.AfterFunc(ctx, func() { l.Close() })
		running.Go(func() {
			defer l.Close()
			for {
				c, err := Accept(ctx, l, func(error) {})
				if err != nil {
					return
				}
				c.Close()
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// Close closes all sockets.
func (p *Pool) Close() {
	for _, s := range p.sockets {
		_ = s.close() // Its last borrower may have closed it.
	}
}

func newPooled(l net.Listener) *pooled {
	closed, cancel := context.WithCancel(context.Background())
	s := &pooled{Listener: l, accepted: make(chan accepted), closed: closed}
	var running sync.WaitGroup
	running.Go(s.accept)
	s.close = sync.OnceValue(func() error {
		defer running.Wait()
		cancel()
		return l.Close()
	})
	return s
}

func (s *pooled) accept() {
	for {
		c, err := s.Listener.Accept()
		select {
		case s.accepted <- accepted{c, err}:
		case <-s.closed.Done():
			if err == nil {
				c.Close()
			}
			return
		}
	}
}

func (s *pooled) lend(final bool) *borrowed {
	s.lent.Store(true)
	returned, cancel := context.WithCancel(s.closed)
	return &borrowed{socket: s, returned: returned, close: sync.OnceValue(func() error {
		cancel()
		s.lent.Store(false)
		if final {
			return s.close()
		}
		return nil
	})}
}

// borrowed is the listener of one borrower.
type borrowed struct {
	socket   *pooled
	returned context.Context
	close    func() error
}

func (b *borrowed) Addr() net.Addr { return b.socket.Addr() }
func (b *borrowed) Close() error   { return b.close() }

func (b *borrowed) Accept() (net.Conn, error) {
	if b.returned.Err() != nil { // A waiting connection belongs to the next borrower.
		return nil, net.ErrClosed
	}
	select {
	case a := <-b.socket.accepted:
		return a.conn, a.err
	case <-b.returned.Done():
		return nil, net.ErrClosed
	}
}
