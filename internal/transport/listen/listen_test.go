package listen

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/leak"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

func TestMain(m *testing.M) { leak.Main(m) }

// serverCredentials do not require client certificates.
func serverCredentials(t *testing.T) *Credentials {
	t.Helper()
	c, err := TLS{AutoDir: t.TempDir(), AutoHosts: []string{"localhost", "127.0.0.1"}}.Load()
	must(t, err)
	return c
}

// hello accepts connections and sends a line until the listener is closed.
func hello(t *testing.T, l *Listener) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, secure := ConnectionState(c)
			fmt.Fprintf(c, "hello secure=%t", secure)
			c.Close()
		}
	}()
	t.Cleanup(func() {
		l.Close()
		<-done
	})
}

func TestListen_PlainAndTLSOnOnePort(t *testing.T) {
	c := serverCredentials(t)
	at := port.Free(t)
	l, err := Listen(t.Context(), parseURLs(t, "http://"+at, "https://"+at), Options{Credentials: c})
	must(t, err)
	if n := len(l.Addrs()); n != 1 {
		t.Fatalf("%d sockets for one address", n)
	}
	hello(t, l)

	secure, err := c.Dial(t.Context(), "tcp", at)
	must(t, err)
	if got, _ := io.ReadAll(secure); string(got) != "hello secure=true" {
		t.Errorf("got %q", got)
	}
	secure.Close()
	plain, err := net.Dial("tcp", at)
	must(t, err)
	plain.Write([]byte("G"))
	if got, _ := io.ReadAll(plain); string(got) != "hello secure=false" {
		t.Errorf("got %q", got)
	}
	plain.Close()
}

func TestListen_UnixSockets(t *testing.T) {
	t.Chdir(t.TempDir())
	c := serverCredentials(t)
	absolute := filepath.Join(t.TempDir(), "s")
	l, err := Listen(t.Context(), parseURLs(t, "unix://localhost:20000", "unixs://"+absolute), Options{Credentials: c})
	must(t, err)
	hello(t, l)

	plain, err := net.Dial("unix", "localhost:20000")
	must(t, err)
	if got, _ := io.ReadAll(plain); string(got) != "hello secure=false" {
		t.Errorf("got %q", got)
	}
	plain.Close()
	secure, err := c.Dial(t.Context(), "unix", absolute)
	must(t, err)
	if got, _ := io.ReadAll(secure); string(got) != "hello secure=true" {
		t.Errorf("got %q", got)
	}
	secure.Close()

	if _, err := Listen(t.Context(), parseURLs(t, "unix://localhost:20000"), Options{}); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("a socket in use was replaced: %v", err)
	}
	must(t, os.WriteFile("file", nil, 0o600))
	if _, err := Listen(t.Context(), parseURLs(t, "unix://file"), Options{}); err == nil || !strings.Contains(err.Error(), "not a socket") {
		t.Errorf("a file was replaced: %v", err)
	}
}

func TestListen_ReplacesStaleSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	dead, err := net.ListenUnix("unix", &net.UnixAddr{Name: "s", Net: "unix"})
	must(t, err)
	dead.SetUnlinkOnClose(false)
	dead.Close()
	l, err := Listen(t.Context(), parseURLs(t, "unix://s"), Options{})
	must(t, err)
	hello(t, l)
}

func TestListen_NamesProcessThatUsesPort(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	at := taken.Addr().String()
	_, err = Listen(t.Context(), parseURLs(t, "http://"+at), Options{})
	if !errors.Is(err, syscall.EADDRINUSE) || !strings.Contains(err.Error(), at+" is in use") {
		t.Fatalf("got %v", err)
	}
	if runtime.GOOS == "linux" && !strings.Contains(err.Error(), fmt.Sprintf("by pid %d (listen.test)", os.Getpid())) {
		t.Errorf("the process is not named: %v", err)
	}
}

func TestListen_NamesTheAddressesOfThisMachine(t *testing.T) {
	_, err := Listen(t.Context(), parseURLs(t, "http://192.0.2.1:0"), Options{})
	if !errors.Is(err, syscall.EADDRNOTAVAIL) || !strings.Contains(err.Error(), "not an address of this machine, which has 127.0.0.1") {
		t.Errorf("got %v", err)
	}
}

func TestListen_ReusePort(t *testing.T) {
	first, err := Listen(t.Context(), parseURLs(t, "http://127.0.0.1:0"), Options{ReusePort: true, ReuseAddress: true})
	must(t, err)
	defer first.Close()
	second, err := Listen(t.Context(), parseURLs(t, "http://"+first.Addr().String()), Options{ReusePort: true})
	must(t, err)
	second.Close()
}

// silent connects many clients that send nothing to a listener with TLS.
func silent(t *testing.T, c *Credentials, timeout time.Duration) (clients []net.Conn, at string, why *reasons) {
	t.Helper()
	why = &reasons{errors: make(chan error, 100)}
	l, err := Listen(t.Context(), parseURLs(t, "https://127.0.0.1:0"), Options{Credentials: c, Rejected: why.add, HandshakeTimeout: timeout})
	must(t, err)
	hello(t, l)
	at = l.Addr().String()
	for range 20 {
		s, err := net.Dial("tcp", at)
		must(t, err)
		t.Cleanup(func() { s.Close() })
		clients = append(clients, s)
	}
	return clients, at, why
}

func TestHandshakes_SilentClientsDelayNoOther(t *testing.T) {
	c := serverCredentials(t)
	_, at, why := silent(t, c, testTimeout)
	good, err := c.Dial(t.Context(), "tcp", at)
	must(t, err)
	if _, err := io.ReadAll(good); err != nil {
		t.Error(err)
	}
	good.Close()
	if n := len(why.errors); n > 0 {
		t.Errorf("waited until %d silent clients were disconnected", n)
	}
}

func TestHandshakes_SilentClientsTimeOut(t *testing.T) {
	clients, _, why := silent(t, serverCredentials(t), 50*time.Millisecond)
	for _, s := range clients {
		s.SetReadDeadline(time.Now().Add(testTimeout))
		if _, err := s.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("the connection remains open")
		}
		why.want(t, "context deadline exceeded")
	}
}

// Silent clients from two addresses reach the limit of handshakes. The next client
// does not wait for them.
func TestHandshakes_OldestIsDropped(t *testing.T) {
	const most = 4
	c := serverCredentials(t)
	why := &reasons{errors: make(chan error, 100)}
	l, err := Listen(t.Context(), parseURLs(t, "https://127.0.0.1:0"), Options{Credentials: c, Rejected: why.add, PendingMax: most, HandshakeTimeout: time.Hour})
	must(t, err)
	hello(t, l)
	for i := range 2 * most {
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+i%2))}}
		s, err := from.DialContext(t.Context(), "tcp", l.Addr().String())
		must(t, err)
		defer s.Close()
	}
	for range most {
		why.want(t, "too many handshakes")
	}
	good, err := c.Dial(t.Context(), "tcp", l.Addr().String())
	must(t, err)
	good.Close()
}

// TestLimit opens more connections than the limit of two ports allows.
func TestLimit(t *testing.T) {
	const most, reserve = 6, 2
	limit := NewLimit(most, nil)
	open := func(o Options) (at string, accepted chan net.Conn, why *reasons) {
		why = &reasons{errors: make(chan error, 100)}
		o.Limit, o.Rejected = limit, why.add
		l, err := Listen(t.Context(), parseURLs(t, "http://127.0.0.1:0"), o)
		must(t, err)
		accepted = make(chan net.Conn, 100)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				accepted <- c
			}
		}()
		t.Cleanup(func() {
			l.Close()
			<-done
		})
		return l.Addr().String(), accepted, why
	}
	clients, fromClients, why := open(Options{Reserve: reserve})
	members, fromMembers, _ := open(Options{})
	dial := func(at string) net.Conn {
		c, err := net.Dial("tcp", at)
		must(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	closed := func(c net.Conn) {
		t.Helper()
		c.SetReadDeadline(time.Now().Add(testTimeout))
		if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("the connection remains open: %v", err)
		}
	}

	// A client that has made a request stays connected; silent ones are replaced.
	used := dial(clients)
	kept := <-fromClients
	Keep(kept)
	var silent []net.Conn
	for range most {
		silent = append(silent, dial(clients))
		defer (<-fromClients).Close()
	}
	for _, c := range silent[:3] { // most-reserve are allowed, and one made a request
		closed(c)
	}
	go kept.Write([]byte("x"))
	used.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := used.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}

	// When all clients have made requests, only members can connect.
	for range most - reserve - 1 {
		dial(clients)
		Keep(<-fromClients)
	}
	closed(dial(clients))
	why.want(t, "--max-connections")
	for range reserve {
		dial(members)
		Keep(<-fromMembers)
	}
	closed(dial(members))
	if open := limit.metrics.connections.Value(); open != most {
		t.Errorf("%d connections are open, want %d", open, most)
	}

	// A connection that ends can be replaced.
	kept.Close()
	kept.Close()
	if open := limit.metrics.connections.Value(); open != most-1 {
		t.Errorf("%d connections are open, want %d", open, most-1)
	}
	dial(members)
	Keep(<-fromMembers)
}

func TestListener_ExplainsPlainRequestOnTLSPort(t *testing.T) {
	why := &reasons{errors: make(chan error, 100)}
	l, err := Listen(t.Context(), parseURLs(t, "https://127.0.0.1:0"), Options{Credentials: serverCredentials(t), Rejected: why.add})
	must(t, err)
	hello(t, l)
	resp, err := http.Get("http://" + l.Addr().String())
	must(t, err)
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(body), "speaks https") {
		t.Errorf("got %s %q", resp.Status, body)
	}
	why.want(t, "first record does not look like a TLS handshake")
	http.DefaultClient.CloseIdleConnections()
}

func TestListener_CloseEndsPendingConnections(t *testing.T) {
	l, err := Listen(t.Context(), parseURLs(t, "https://127.0.0.1:0", "http://127.0.0.1:0"), Options{Credentials: serverCredentials(t)})
	must(t, err)
	for _, a := range l.Addrs() { // no call of Accept
		c, err := net.Dial("tcp", a.String())
		must(t, err)
		defer c.Close()
	}
	must(t, l.Close())
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("got %v", err)
	}
}

func TestLimit_KeepsSecureConnections(t *testing.T) {
	c := serverCredentials(t)
	limit := &Limit{Max: 1}
	at := port.Free(t)
	l, err := Listen(t.Context(), parseURLs(t, "http://"+at, "https://"+at), Options{Credentials: c, Limit: limit})
	must(t, err)
	defer l.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		c, err := l.Accept()
		if err == nil {
			accepted <- c
		}
	}()
	secure, err := c.Dial(t.Context(), "tcp", at)
	must(t, err)
	defer secure.Close()
	inside := <-accepted
	defer inside.Close()
	Keep(inside)
	second, err := net.Dial("tcp", at)
	must(t, err)
	defer second.Close()
	second.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := second.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the second connection remains open: %v", err)
	}
	go inside.Write([]byte("x"))
	if _, err := secure.Read(make([]byte, 1)); err != nil {
		t.Errorf("the first connection was closed: %v", err)
	}
}
