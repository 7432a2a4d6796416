package listen

import (
	"context"
	"net"
)

// Nowhere returns a listener that accepts no connection until it is closed: for a server without clients.
func Nowhere() net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	return nowhere{ctx, cancel}
}

type nowhere struct {
	closed context.Context
	close  context.CancelFunc
}

func (n nowhere) Accept() (net.Conn, error) {
	<-n.closed.Done()
	return nil, net.ErrClosed
}

func (n nowhere) Close() error {
	n.close()
	return nil
}

func (n nowhere) Addr() net.Addr { return &net.UnixAddr{Net: "unix"} }
