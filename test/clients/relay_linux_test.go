//go:build process

package clients

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// startLossyRelay returns the URL of a relay to the proxy. It drops every second response to a successful put or enqueue. It drops
// the responses that deliver a job for 3 s, which is longer than the retries of one request.
func (s *greeters) startLossyRelay() string {
	var (
		dropped sync.Map // the paths whose last response was dropped
		claimed sync.Map // when each receipt was first seen
	)
	drops := func(r *http.Response) bool {
		if receipt := r.Header.Get("Kvorum-Receipt"); receipt != "" {
			first, _ := claimed.LoadOrStore(receipt, time.Now())
			return time.Since(first.(time.Time)) < 3*time.Second
		}
		path := r.Request.URL.Path
		if r.StatusCode >= 300 || (path != "/api/v1/kv" && path != "/api/v1/queues/greeter") {
			return false
		}
		if _, isRepetition := dropped.LoadAndDelete(path); isRepetition {
			return false
		}
		dropped.Store(path, true)
		return true
	}
	relay := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: s.Proxy.Addr})
	relay.Transport = &http.Transport{TLSClientConfig: s.TLS()}
	relay.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	relay.ModifyResponse = func(r *http.Response) error {
		if drops(r) {
			return http.ErrAbortHandler
		}
		return nil
	}
	server := httptest.NewUnstartedServer(relay)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{s.CA.Issue("relay").TLS(s.t)}}
	server.StartTLS()
	s.t.Cleanup(server.Close)
	return server.URL
}

// A forwarder relays TCP connections.
type forwarder struct {
	end      func()       // closes the listener and the connections
	received atomic.Int64 // the bytes for clients
}

// Write counts bytes.
func (f *forwarder) Write(p []byte) (int, error) {
	f.received.Add(int64(len(p)))
	return len(p), nil
}

// forward relays the connections to one address to another, at most until the test ends.
func forward(t *testing.T, from, to string) *forwarder {
	listener, err := net.Listen("tcp", from)
	cluster.Must(t, err)
	ctx, end := context.WithCancel(context.Background())
	t.Cleanup(end)
	context.AfterFunc(ctx, func() { listener.Close() })
	f := &forwarder{end: end}
	pipe := func(dst net.Conn, src io.Reader) {
		defer context.AfterFunc(ctx, func() { dst.Close() })()
		_, _ = io.Copy(dst, src) // either side may end the connection
		dst.Close()
	}
	go func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			go pipe(in, io.TeeReader(out, f))
			go pipe(out, in)
		}
	}()
	return f
}
