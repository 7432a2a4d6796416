package socket

import (
	"errors"
	"net"
	"testing"
)

func TestPool_KeepsConnectionsForTheNextBorrower(t *testing.T) {
	var p Pool
	defer p.Close()
	opened := 0
	borrow := func() net.Listener {
		l, err := p.Borrow("address", func() (net.Listener, error) {
			opened++
			return net.Listen("tcp", "127.0.0.1:0")
		})
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	first := borrow()
	first.Close()
	dial := func() net.Conn {
		c, err := net.Dial("tcp", first.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}

	stop := p.RejectUnused()
	if _, err := dial().Read(make([]byte, 1)); err == nil {
		t.Error("a connection to an unused socket was not closed")
	}
	stop()

	waiting := dial()
	if _, err := first.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
	p.Finish()
	last := borrow()
	c, err := last.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if c.RemoteAddr().String() != waiting.LocalAddr().String() || opened != 1 {
		t.Errorf("accepted %v instead of %v, with %d sockets", c.RemoteAddr(), waiting.LocalAddr(), opened)
	}

	last.Close()
	if _, err := p.sockets["address"].Listener.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the last borrower has not closed the socket: %v", err)
	}
}
