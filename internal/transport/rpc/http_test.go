package rpc_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"

	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// httpClient returns a client that speaks HTTP/2 only.
func httpClient(t *testing.T, transport *http.Transport) *http.Client {
	transport.Protocols = new(http.Protocols)
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	transport.ExpectContinueTimeout = testTimeout
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// reply is what a client sees of a response.
type reply struct {
	status int
	header http.Header
	length int64
	body   string
}

func (r reply) String() string {
	return fmt.Sprintf("%d %v, length %d, %d bytes %.50q", r.status, r.header, r.length, len(r.body), r.body)
}

// TestHTTP_EqualsNetHTTP serves the same handler by package rpc and by net/http. The
// handler must see equal requests and the client equal responses.
func TestHTTP_EqualsNetHTTP(t *testing.T) {
	var seen *http.Request
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen = r
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		switch r.URL.Path {
		case "/status":
			w.Header().Set("X-Answer", "a")
			w.Header()["Connection"] = []string{"keep-alive"}
			w.WriteHeader(http.StatusTeapot)
			w.Header().Set("X-Late", "b")
			w.WriteHeader(http.StatusOK)
		case "/nothing":
		case "/no-content":
			w.WriteHeader(http.StatusNoContent)
			if _, err := io.WriteString(w, "x"); !errors.Is(err, http.ErrBodyNotAllowed) {
				t.Error(err)
			}
		case "/large":
			w.Write(bytes.Repeat([]byte("large"), 100_000))
		case "/small-writes":
			for i := range 50_000 {
				fmt.Fprintln(w, i)
			}
		case "/flush":
			io.WriteString(w, "<html>")
			if err := http.NewResponseController(w).Flush(); err != nil && r.Method != "HEAD" { // a bug of net/http
				t.Error(err)
			}
			io.WriteString(w, "</html>")
		case "/length":
			w.Header().Set("Content-Length", "5")
			w.Header().Set("Content-Type", "application/json")
			io.WriteString(w, "12345")
		default:
			fmt.Fprintf(w, "%s %d", r.Method, len(body))
		}
	})

	ours := start(t, rpc.New(rpc.Options{HTTP: handler}))
	theirs := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	theirs.Protocols.SetUnencryptedHTTP2(true)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- theirs.Serve(l) }()
	t.Cleanup(func() { theirs.Close(); <-served })

	client := httpClient(t, &http.Transport{})
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"} {
		for _, target := range []string{"/status", "/nothing", "/no-content", "/large", "/small-writes", "/flush", "/length", "/a%2Fb/c?x=%zz&y=1", "/x?a=1"} {
			for _, size := range []int{0, 10, 300_000} {
				if size > 0 && (method == "GET" || method == "HEAD") || size > 10 && target != "/x?a=1" {
					continue
				}
				t.Run(fmt.Sprint(method, target, " ", size), func(t *testing.T) {
					var replies [2]reply
					var requests [2]*http.Request
					for i, addr := range []string{ours, l.Addr().String()} {
						r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+target, strings.NewReader(strings.Repeat("x", size)))
						if err != nil {
							t.Fatal(err)
						}
						r.Host = "name:1"
						r.Header = http.Header{"X-Several": {"1", "2"}, "Grpc-Timeout": {"1S"}, "Expect": {"100-continue"}}
						seen = nil
						resp, err := client.Do(r)
						if err != nil {
							t.Fatal(err)
						}
						defer resp.Body.Close()
						body, err := io.ReadAll(resp.Body)
						if err != nil {
							t.Fatal(err)
						}
						if resp.Header.Get("Date") == "" {
							t.Error("no date")
						}
						resp.Header.Del("Date")
						replies[i] = reply{resp.StatusCode, resp.Header, resp.ContentLength, string(body)}
						requests[i] = seen
					}
					if !reflect.DeepEqual(replies[0], replies[1]) {
						t.Errorf("got %v, net/http %v", replies[0], replies[1])
					}
					if requests[0] == nil || requests[1] == nil {
						if requests[0] != requests[1] {
							t.Errorf("requests reached the handler: %v, %v", requests[0] != nil, requests[1] != nil)
						}
						return
					}
					for i, r := range requests {
						if local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr); local == nil {
							t.Errorf("request %d has no local address", i)
						}
						if host, _, err := net.SplitHostPort(r.RemoteAddr); err != nil || host != "127.0.0.1" {
							t.Errorf("remote address of request %d: %s", i, r.RemoteAddr)
						}
					}
					view := func(r *http.Request) string {
						return fmt.Sprint(r.Method, r.Proto, r.ProtoMajor, r.ProtoMinor, r.Host, r.URL, r.RequestURI, r.ContentLength, r.Header, r.TLS)
					}
					if got, want := view(requests[0]), view(requests[1]); got != want {
						t.Errorf("got %s, net/http %s", got, want)
					}
				})
			}
		}
	}
}

// echoLines answers each line of the request when it arrives.
func echoLines(w http.ResponseWriter, r *http.Request) error {
	control := http.NewResponseController(w)
	err := control.Flush()
	for lines := bufio.NewScanner(r.Body); err == nil && lines.Scan(); {
		io.WriteString(w, lines.Text()+"\n")
		err = control.Flush()
	}
	return err
}

func TestHTTP_StreamsBothWaysUnderTLS(t *testing.T) {
	certificate, err := listen.TLS{AutoDir: t.TempDir(), AutoHosts: []string{"127.0.0.1"}}.Load()
	if err != nil {
		t.Fatal(err)
	}
	l, err := listen.Listen(t.Context(), []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}, listen.Options{Credentials: certificate})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	serve(t, rpc.New(rpc.Options{TLS: listen.ConnectionState, HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil || !r.TLS.HandshakeComplete {
			t.Error("the request has no TLS state")
		}
		ended <- echoLines(w, r)
	})}), l)

	body, write := io.Pipe()
	client := httpClient(t, &http.Transport{TLSClientConfig: certificate.Client()})
	resp, err := client.Post("https://"+l.Addr().String(), "text/plain", body)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewReader(resp.Body)
	for _, line := range []string{"a\n", strings.Repeat("b", 60_000) + "\n", "c\n"} {
		if _, err := io.WriteString(write, line); err != nil {
			t.Fatal(err)
		}
		if got, err := lines.ReadString('\n'); got != line {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
	}
	write.Close()
	if rest, err := io.ReadAll(lines); len(rest) > 0 || err != nil {
		t.Errorf("%q %v", rest, err)
	}
	if err := await(t, ended); err != nil {
		t.Error(err)
	}
}

// TestHTTP_CanceledRequest resets requests whose handlers wait in different places.
func TestHTTP_CanceledRequest(t *testing.T) {
	entered, ended := make(chan string), make(chan error)
	addr := start(t, rpc.New(rpc.Options{HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).Flush()
		entered <- r.URL.Path
		var err error
		switch r.URL.Path {
		case "/context":
			<-r.Context().Done()
			err = context.Cause(r.Context())
		case "/read":
			_, err = io.ReadAll(r.Body)
		case "/write":
			_, err = w.Write(make([]byte, 10<<20))
		}
		ended <- err
	})}))
	client := httpClient(t, &http.Transport{})
	for _, path := range []string{"/context", "/read", "/write"} {
		ctx, cancel := context.WithCancel(t.Context())
		body, write := io.Pipe()
		defer write.Close()
		r, err := http.NewRequestWithContext(ctx, "POST", "http://"+addr+path, body)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			if resp, err := client.Do(r); err == nil {
				defer resp.Body.Close()
				<-ctx.Done()
			}
		}()
		await(t, entered)
		cancel()
		if err := await(t, ended); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// TestHTTP_BesideGRPC uses one connection for HTTP and gRPC.
func TestHTTP_BesideGRPC(t *testing.T) {
	addr := start(t, rpc.New(rpc.Options{HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/abort" {
			io.WriteString(w, "half")
			http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
		w.Header()["Date"] = nil
		fmt.Fprint(w, r.Host, r.Header)
	})}), testService(&service{}))
	w := dialFrames(t, addr)
	page := func(path string) []string {
		return []string{":method", "GET", ":scheme", "http", ":path", path, ":authority", "here"}
	}
	for id := uint32(1); id < 40; id += 8 {
		w.sendHeaders(id, true, page("/")...)
		w.expect(fmt.Sprint(id, " status=200 content-length=9"), fmt.Sprint(id, " data 9"), fmt.Sprint(id, " data 0"))
		w.sendHeaders(id+2, false, grpcHeaders(emptyCall)...)
		w.WriteData(id+2, true, emptyMessage)
		w.expect(answered(int(id + 2))...)
		w.sendHeaders(id+4, true, append(page("/"), "content-type", "application/grpc-web")...)
		w.expect(fmt.Sprint(id+4, ` status=415 grpc-status=3 grpc-message=invalid gRPC request content-type "application/grpc-web"`))
		w.sendHeaders(id+6, true, page("/abort")...)
		if got := describe(w.next()); !strings.HasPrefix(got, fmt.Sprint(id+6, " status=200")) {
			t.Error(got)
		}
		w.expect(fmt.Sprint(id+6, " data 4"), fmt.Sprint(id+6, " reset INTERNAL_ERROR"))
	}
	w.sendHeaders(41, true, page("no path")...)
	if got := describe(w.next()); !strings.HasPrefix(got, "41 status=400") {
		t.Error(got)
	}
}

// TestHTTP_LimitsSlowClients checks the limits of package listen for slow bodies, which rely
// on write deadlines.
func TestHTTP_LimitsSlowClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan error, 1)
		l := bufconn.Listen(64 << 10)
		serve(t, rpc.New(rpc.Options{HTTP: new(listen.HTTP).Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, err := w.Write(make([]byte, 10<<20))
			ended <- err
		}))}), l)
		nc, err := l.DialContext(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		w := newFrameClient(t, nc)
		w.handshake()
		began := time.Now()
		w.sendHeaders(1, true, ":method", "GET", ":scheme", "http", ":path", "/", ":authority", "here")
		for {
			f, err := w.next()
			if err != nil {
				t.Fatal(err)
			}
			if r, ok := f.(*http2.RSTStreamFrame); ok && r.StreamID == 1 {
				break
			}
		}
		if took := time.Since(began); took < 10*time.Second || took > time.Minute {
			t.Errorf("reset after %v", took)
		}
		if err := <-ended; err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error(err)
		}
	})
}
