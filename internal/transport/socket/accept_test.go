package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
)

// failingListener returns its errors, and then its connection.
type failingListener struct {
	net.Listener
	errs []error
	conn net.Conn
}

func (l *failingListener) Accept() (_ net.Conn, err error) {
	if len(l.errs) == 0 {
		return l.conn, nil
	}
	err, l.errs = l.errs[0], l.errs[1:]
	return nil, err
}

func TestAccept(t *testing.T) {
	server, client := net.Pipe()
	l := &failingListener{errs: []error{net.ErrClosed, syscall.EMFILE, syscall.EMFILE}, conn: server}
	reported := 0
	report := func(error) { reported++ }
	ctx, cancel := context.WithCancel(t.Context())

	if _, err := Accept(ctx, l, report); !errors.Is(err, net.ErrClosed) {
		t.Errorf("closed listener: %v", err)
	}
	if c, err := Accept(ctx, l, report); c != server || reported != 2 {
		t.Errorf("two temporary errors: %d reported, %v", reported, err)
	}
	cancel()
	if _, err := Accept(ctx, l, report); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled context: %v", err)
	}
	if _, err := client.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("a connection that was accepted too late: %v", err)
	}
}
