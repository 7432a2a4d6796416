package listen

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/port"
)

// splitPort splits a port that accepts clear text and TLS.
func splitPort(t *testing.T, prefix string, timeout time.Duration) (*Splitter, *Credentials) {
	t.Helper()
	auth := serverCredentials(t)
	at := port.Free(t)
	l, err := Listen(t.Context(), parseURLs(t, "http://"+at, "https://"+at), Options{Credentials: auth})
	must(t, err)
	s := split(l, prefix, timeout)
	t.Cleanup(func() { s.Close() })
	return s, auth
}

func dialPlain(t *testing.T, s *Splitter) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", s.Others().Addr().String())
	must(t, err)
	t.Cleanup(func() { c.Close() })
	must(t, c.SetDeadline(time.Now().Add(testTimeout)))
	return c
}

func TestSplitter_SortsByPrefix(t *testing.T) {
	s, auth := splitPort(t, HTTP2, testTimeout)
	for _, secure := range []bool{false, true} {
		for text, side := range map[string]net.Listener{
			HTTP2:                           s.Matching(),
			HTTP2 + "and more":              s.Matching(),
			"GET / HTTP/1.1\r\n\r\n":        s.Others(),
			"PRI * HTTP/1.1\r\n\r\n":        s.Others(),
			"PUT /v2/keys/a HTTP/1.1\r\n":   s.Others(),
			"\x00\x01\x02\x03":              s.Others(),
			"G" + strings.Repeat("g", 5000): s.Others(),
		} {
			c := dialPlain(t, s)
			if secure {
				c.Close()
				var err error
				c, err = auth.Dial(t.Context(), "tcp", s.Others().Addr().String())
				must(t, err)
			}
			go func() {
				for i := range text[:min(len(text), 30)] { // the first bytes one by one
					io.WriteString(c, text[i:i+1])
				}
				io.WriteString(c, text[min(len(text), 30):])
			}()
			accepted, err := side.Accept()
			must(t, err)
			got := make([]byte, len(text))
			if _, err := io.ReadFull(accepted, got); err != nil || string(got) != text {
				t.Errorf("got %.30q, %v, want %.30q", got, err, text)
			}
			if _, tls := ConnectionState(accepted); tls != secure {
				t.Errorf("TLS is %t, want %t", tls, secure)
			}
			if _, ok := accepted.(nonblocking); ok != (!secure || side == s.Matching()) {
				t.Errorf("nonblocking is %t, and TLS %t", ok, secure)
			}
			accepted.Close()
			c.Close()
		}
	}
}

func TestSplitter_ClosesSlowConnections(t *testing.T) {
	s, _ := splitPort(t, HTTP2, 50*time.Millisecond)
	c := dialPlain(t, s)
	_, err := io.WriteString(c, HTTP2[:10])
	must(t, err)
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection remains open")
	}
}

func TestSplitter_CloseEndsPendingConnections(t *testing.T) {
	s, _ := splitPort(t, HTTP2, testTimeout)
	var pending []net.Conn
	for _, text := range []string{"", "PRI", "GET / HTTP/1.1\r\n\r\n", HTTP2} {
		c := dialPlain(t, s)
		io.WriteString(c, text)
		pending = append(pending, c)
	}
	s.Close()
	for _, c := range pending {
		if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("a connection remains open")
		}
	}
	for _, side := range []net.Listener{s.Matching(), s.Others()} {
		if _, err := side.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("got %v", err)
		}
	}
}

func TestSplitter_SidesCloseSeparately(t *testing.T) {
	s, _ := splitPort(t, "m", testTimeout)
	s.Matching().Close()
	c := dialPlain(t, s)
	io.WriteString(c, "member")
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("a connection of a closed side remains open")
	}
	c = dialPlain(t, s)
	io.WriteString(c, "other")
	accepted, err := s.Others().Accept()
	must(t, err)
	accepted.Close()

	s.Others().Close()
	if c, err := net.Dial("tcp", s.Others().Addr().String()); err == nil {
		c.Close()
		t.Error("the port is open although both sides are closed")
	}
}
