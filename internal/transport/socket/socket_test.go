//go:build unix

package socket

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"testing"
	"time"
)

// pair returns the ends of a TCP connection. The first one is, or wraps, a Conn.
func pair(t *testing.T, secure bool) (near, far net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if near, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if far, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close(); far.Close() })
	near = New(near)
	if !secure {
		return near, far
	}
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	client, server := tls.Client(near, &tls.Config{InsecureSkipVerify: true}), tls.Server(far, certified.TLS)
	accepted := make(chan error)
	go func() { accepted <- server.Handshake() }()
	if err := errors.Join(client.Handshake(), <-accepted); err != nil {
		t.Fatal(err)
	}
	return client, server
}

func TestWriter_OfferNeverWaitsAndKeepsTheOrder(t *testing.T) {
	for name, secure := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			near, far := pair(t, secure)
			w, random := NewWriter(near), rand.NewChaCha8([32]byte{})
			var want []byte
			next := func(n int) []byte {
				want = append(want, make([]byte, n)...)
				random.Read(want[len(want)-n:])
				return want[len(want)-n:]
			}
			near.SetWriteDeadline(time.Unix(1, 0)) // left by an earlier write
			for sent := true; sent; {              // until the socket is full: nobody reads yet
				var err error
				if sent, err = w.Offer(next(OfferMax - 1)); err != nil {
					t.Fatal(err)
				}
			}
			near.SetWriteDeadline(time.Time{})
			received := make(chan []byte)
			go func() {
				all, _ := io.ReadAll(far)
				received <- all
			}()
			if _, err := w.Write(next(3 * backlogMax)); err != nil {
				t.Fatal(err)
			}
			near.(interface{ CloseWrite() error }).CloseWrite()
			if got := <-received; !bytes.Equal(got, want) {
				t.Errorf("received %d bytes that differ from the %d that were sent", len(got), len(want))
			}
		})
	}
}

func TestWriter_WriteEndsAtTheDeadline(t *testing.T) {
	near, _ := pair(t, true)
	near.SetWriteDeadline(time.Now().Add(50 * time.Millisecond))
	if _, err := NewWriter(near).Write(make([]byte, 64<<20)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("writing to a peer that does not read: %v", err)
	}
}

func TestRead_FailsAsPackageNetDoes(t *testing.T) {
	near, far := pair(t, false)
	b := make([]byte, 8)
	near.SetReadDeadline(time.Unix(1, 0))
	var op *net.OpError
	if _, err := near.Read(b); !errors.As(err, &op) || op.Op != "read" || !op.Timeout() {
		t.Errorf("after the deadline: %v", err)
	}
	near.SetReadDeadline(time.Time{})
	far.Write([]byte("end"))
	far.Close()
	if got, err := io.ReadAll(near); string(got) != "end" || err != nil {
		t.Errorf("read %q, %v", got, err)
	}
	near.Close()
	if _, err := near.Read(b); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}
