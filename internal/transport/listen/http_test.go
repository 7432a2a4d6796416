package listen

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// pipes is a listener without sockets, for tests in a synctest bubble.
type pipes struct {
	conns  chan net.Conn
	closed context.Context
	close  context.CancelFunc
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed.Done():
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.close(); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipes) dial() net.Conn {
	client, server := net.Pipe()
	p.conns <- server
	return client
}

// serveHTTP runs a test against a server for h. The errors of its handler come out
// of the returned channel.
func serveHTTP(t *testing.T, h func(http.ResponseWriter, *http.Request) error, test func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error)) {
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan error, 100)
		shared := NewHTTP(Access{}, new(metric.Registry))
		server := shared.Server(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { ended <- h(w, r) }))
		l := &pipes{conns: make(chan net.Conn)}
		l.closed, l.close = context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { server.Serve(shared.Listener(l)) })
		test(t, shared, l.dial, ended)
		server.Close()
		running.Wait()
		synctest.Wait()
		if shared.bodies.held != 0 || len(shared.bodies.all) != 0 {
			t.Errorf("%d bodies of %d bytes are left", len(shared.bodies.all), shared.bodies.held)
		}
	})
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	_, err := io.WriteString(c, text)
	must(t, err)
}

const getRoot = "GET / HTTP/1.1\r\nHost: h\r\n\r\n"

// answerOf returns a handler that sends size bytes, in one piece or in
// many small ones.
func responseOf(size, piece int) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, _ *http.Request) error {
		for sent := 0; sent < size; sent += piece {
			if _, err := w.Write(make([]byte, piece)); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestHTTP_UnreadResponseTimesOut(t *testing.T) {
	for name, piece := range map[string]int{"large": 10 << 20, "small": 1 << 10} {
		t.Run(name, func(t *testing.T) {
			serveHTTP(t, responseOf(10<<20, piece), func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
				c := dial()
				send(t, c, getRoot)
				// One that reads slowly may go on.
				for range 10 {
					time.Sleep(bodyTimeout - time.Second)
					_, err := io.CopyN(io.Discard, c, bodyStep)
					must(t, err)
				}
				began := time.Now()
				if err := <-ended; err == nil {
					t.Error("all was written")
				}
				if took := time.Since(began); took < bodyTimeout-time.Second || took > 2*bodyTimeout {
					t.Errorf("it took %v", took)
				}
				if shared.metrics.slowBodies.Value() != 1 {
					t.Errorf("%d were counted", shared.metrics.slowBodies.Value())
				}
			})
		})
	}
}

// http2Client returns an HTTP/2 client.
func http2Client(dial func() net.Conn) *http.Transport {
	client := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return dial(), nil },
	}
	client.Protocols.SetUnencryptedHTTP2(true)
	return client
}

func TestHTTP_UnreadStreamTimesOut(t *testing.T) {
	serveHTTP(t, responseOf(10<<20, 10<<20), func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
		client := http2Client(dial)
		defer client.CloseIdleConnections()
		r, err := http.NewRequest("GET", "http://h/", nil)
		must(t, err)
		resp, err := client.RoundTrip(r)
		must(t, err)
		defer resp.Body.Close()
		began := time.Now()
		if err := <-ended; err == nil || time.Since(began) != bodyTimeout || shared.metrics.slowBodies.Value() != 1 {
			t.Errorf("%v after %v, %d were counted", err, time.Since(began), shared.metrics.slowBodies.Value())
		}
	})
}

// A stream may be silent for any time, in both directions.
func TestHTTP_SilentStreamStaysOpen(t *testing.T) {
	echo := func(w http.ResponseWriter, r *http.Request) error {
		lines := bufio.NewScanner(r.Body)
		control := http.NewResponseController(w)
		err := control.Flush()
		for err == nil && lines.Scan() {
			io.WriteString(w, lines.Text()+"\n")
			err = control.Flush()
		}
		return err
	}
	serveHTTP(t, echo, func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
		client := http2Client(dial)
		defer client.CloseIdleConnections()
		body, ask := io.Pipe()
		r, err := http.NewRequest("POST", "http://h/", body)
		must(t, err)
		resp, err := client.RoundTrip(r)
		must(t, err)
		defer resp.Body.Close()
		responses := bufio.NewScanner(resp.Body)
		for _, line := range []string{"a", "b"} {
			time.Sleep(10 * bodyTimeout)
			_, err := io.WriteString(ask, line+"\n")
			must(t, err)
			if !responses.Scan() || responses.Text() != line {
				t.Fatalf("%q (%v), want %q", responses.Text(), responses.Err(), line)
			}
		}
		ask.Close()
		must(t, <-ended)
	})
}

func TestHTTP_SlowRequestTimesOut(t *testing.T) {
	read := func(_ http.ResponseWriter, r *http.Request) error {
		_, err := io.Copy(io.Discard, r.Body)
		return err
	}
	serveHTTP(t, read, func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
		c := dial()
		began := time.Now()
		send(t, c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000\r\n\r\n"+strings.Repeat("x", bodyStep))
		var trickle sync.WaitGroup
		defer trickle.Wait()
		defer c.Close()
		trickle.Go(func() {
			for err := error(nil); err == nil; time.Sleep(time.Second) {
				_, err = io.WriteString(c, "x")
			}
		})
		if err := <-ended; err == nil || time.Since(began) > 2*bodyTimeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

// A request that has arrived may take long, whatever others hold.
func TestHTTP_CompleteRequestHasNoDeadline(t *testing.T) {
	const size = bodyBytesMax + bodyStep
	read := func(_ http.ResponseWriter, r *http.Request) error {
		n, err := io.Copy(io.Discard, r.Body)
		if n != size {
			t.Errorf("%d bytes", n)
		}
		time.Sleep(time.Minute)
		return errors.Join(err, r.Context().Err())
	}
	serveHTTP(t, read, func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
		c := dial()
		defer c.Close()
		send(t, c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: "+strconv.Itoa(size)+"\r\n\r\n")
		_, err := c.Write(make([]byte, size))
		must(t, err)
		must(t, <-ended)
		if shared.metrics.slowBodies.Value() != 0 {
			t.Errorf("%d were cut off", shared.metrics.slowBodies.Value())
		}
	})
}

// When a proxy forwards a request, http.Transport reads once more after the last byte. By then, the response may have
// begun, which makes the server close the body.
func TestHTTP_CompleteRequestKeepsReturningEOF(t *testing.T) {
	read := func(_ http.ResponseWriter, r *http.Request) error {
		if _, err := io.CopyN(io.Discard, r.Body, r.ContentLength); err != nil {
			return err
		}
		_, whileOpen := io.Copy(io.Discard, r.Body)
		r.Body.Close()
		_, afterClose := io.Copy(io.Discard, r.Body)
		return errors.Join(whileOpen, afterClose)
	}
	serveHTTP(t, read, func(t *testing.T, _ *HTTP, dial func() net.Conn, ended <-chan error) {
		for _, size := range []int{1, bodyStep - 1, bodyStep, bodyStep + 1, 3 * bodyStep} {
			c := dial()
			send(t, c, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: "+strconv.Itoa(size)+"\r\n\r\n")
			send(t, c, strings.Repeat("x", size))
			if err := <-ended; err != nil {
				t.Errorf("after %d bytes: %v", size, err)
			}
			c.Close()
		}
	})
}

// While slow clients hold much, those that do not read at all are cut off at once,
// and a fast one is served.
func TestHTTP_BoundsMemoryOfSlowClients(t *testing.T) {
	const size, clients = 10 << 20, 30
	serveHTTP(t, responseOf(size, size), func(t *testing.T, shared *HTTP, dial func() net.Conn, ended <-chan error) {
		for range clients {
			c := dial()
			defer c.Close()
			send(t, c, getRoot)
			time.Sleep(2 * bodyTimeoutFull)
			shared.bodies.Lock()
			if shared.bodies.held > bodyBytesMax+size {
				t.Errorf("%d bytes are held", shared.bodies.held)
			}
			shared.bodies.Unlock()
		}
		c := dial()
		defer c.Close()
		send(t, c, getRoot)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		must(t, err)
		if n, err := io.Copy(io.Discard, resp.Body); n != size || err != nil {
			t.Errorf("one that reads got %d bytes: %v", n, err)
		}
		if cut := shared.metrics.slowBodies.Value(); cut < clients-bodyBytesMax/size-1 {
			t.Errorf("%d of %d were cut off", cut, clients)
		}
	})
}

func TestHTTP_CountsSharedResponseOnce(t *testing.T) {
	const size, clients = 1 << 20, 2 * bodyBytesMax >> 20
	body := make([]byte, size)
	respond := func(w http.ResponseWriter, _ *http.Request) error {
		_, err := w.Write(body)
		return err
	}
	serveHTTP(t, respond, func(t *testing.T, shared *HTTP, dial func() net.Conn, _ <-chan error) {
		for range clients {
			c := dial()
			defer c.Close()
			send(t, c, getRoot)
		}
		time.Sleep(10 * bodyTimeoutFull)
		shared.bodies.Lock()
		defer shared.bodies.Unlock()
		if cut := shared.metrics.slowBodies.Value(); cut > 0 || shared.bodies.held != size {
			t.Errorf("%d bytes are held, and %d clients were cut off", shared.bodies.held, cut)
		}
	})
}
