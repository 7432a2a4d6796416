//go:build process

package compat

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestWebPagesAreRefused sends the requests that a browser sends for pages of
// other sites. No HTTP API of a member may execute or answer them, except for health,
// version and metrics, which pages of other sites still cannot read.
func TestWebPagesAreRefused(t *testing.T) {
	if process.Reference() {
		t.Skip("etcd serves every page")
	}
	metrics := "http://" + port.Free(t)
	s := process.Start(t, process.Options{Flags: []string{"--enable-pprof", "--listen-metrics-urls=" + metrics}})
	const form, text, websocket = "application/x-www-form-urlencoded", "text/plain", "websocket"
	apis := []struct{ method, url, contentType, body string }{
		{"PUT", s.ClientURL() + "/v2/keys/page?value=1", "", ""},
		{"POST", s.ClientURL() + "/v2/keys/page", form, "value=1"},
		{"GET", s.ClientURL() + "/v2/keys/", "", ""},
		{"GET", s.ClientURL() + "/v2/keys/?wait=true", "", ""},
		{"GET", s.ClientURL() + "/v2/members", "", ""},
		{"POST", s.ClientURL() + "/v3/kv/put", text, `{"key":"L3BhZ2U=","value":"MQ=="}`},
		{"POST", s.ClientURL() + "/v3/kv/put", "application/grpc", `{"key":"L3BhZ2U=","value":"MQ=="}`},
		{"POST", s.ClientURL() + "/v3beta/kv/put", text, `{"key":"L3BhZ2U=","value":"MQ=="}`},
		{"POST", s.ClientURL() + "/v3/watch", text, `{}`},
		{"GET", s.ClientURL() + "/v3/watch", websocket, ""},
		{"OPTIONS", s.ClientURL() + "/v3/kv/put", "", ""},
		{"GET", s.ClientURL() + "/health", "", ""},
		{"GET", s.ClientURL() + "/version", "", ""},
		{"GET", s.ClientURL() + "/metrics", "", ""},
		{"GET", s.ClientURL() + "/debug/vars", "", ""},
		{"GET", s.ClientURL() + "/debug/pprof/cmdline", "", ""},
		{"GET", metrics + "/metrics", "", ""},
		{"GET", s.PeerURL() + "/members", "", ""},
		{"POST", s.PeerURL() + "/members", text, `{"name":"page","peerURLs":["http://127.0.0.1:1"]}`},
	}
	port := s.ClientAddr[strings.IndexByte(s.ClientAddr, ':'):]
	for _, page := range []struct {
		name, host string
		header     http.Header
		want       int
	}{
		{"another site", "", http.Header{"Origin": {"http://page.example"}}, http.StatusForbidden},
		{"a file", "", http.Header{"Origin": {"null"}}, http.StatusForbidden},
		{"another port", "", http.Header{"Origin": {"http://127.0.0.1:1"}, "Sec-Fetch-Site": {"same-site"}}, http.StatusForbidden},
		{"an image", "", http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {"no-cors"}}, http.StatusForbidden},
		{"a name bound to this address", "page.example" + port, http.Header{"Accept-Language": {""}}, http.StatusMisdirectedRequest},
		{"the same, with its own origin", "page.example" + port, http.Header{"Origin": {"http://page.example" + port}}, http.StatusMisdirectedRequest},
	} {
		for _, api := range apis {
			r, err := http.NewRequestWithContext(t.Context(), api.method, api.url, strings.NewReader(api.body))
			if err != nil {
				t.Fatal(err)
			}
			if page.header != nil {
				r.Header = page.header.Clone()
			}
			if api.contentType == websocket {
				r.Header.Set("Connection", "Upgrade")
				r.Header.Set("Upgrade", websocket)
			} else if api.contentType != "" {
				r.Header.Set("Content-Type", api.contentType)
			}
			r.Host = page.host
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			allowed, want := resp.Header.Get("Access-Control-Allow-Origin"), page.want
			if path := r.URL.Path; path == "/health" || path == "/version" || (path == "/metrics" && page.host == "") {
				want = http.StatusOK
			}
			resp.Body.Close()
			if resp.StatusCode != want || allowed != "" {
				t.Errorf("%s: %s %s: %d, allowed %q; want %d", page.name, api.method, api.url, resp.StatusCode, allowed, want)
			}
		}
	}

	resp, err := http.Get(s.ClientURL() + "/v2/keys/page")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); resp.StatusCode != http.StatusNotFound || err != nil {
		t.Errorf("a page has written: %s (%v)", body, err)
	}
}
