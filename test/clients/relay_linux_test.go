//go:build process

package clients

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"time"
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
