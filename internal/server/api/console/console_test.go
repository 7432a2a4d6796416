package console

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"
)

func TestHandler(t *testing.T) {
	script := strings.Repeat("console.log('kvorum');\n", 100)
	mux := http.NewServeMux()
	mux.Handle(Path, Handler(fstest.MapFS{
		"index.html":          {Data: []byte("<!doctype html>")},
		"main-QOLBMA6B.js":    {Data: []byte(script)},
		"sans-VX3WN42K.woff2": {Data: []byte{1, 2, 3}},
	}))
	for _, tt := range []struct {
		method, path string
		status       int
		kind, cache  string
		zipped       bool
	}{
		{"GET", "/ui", 307, "", "", false},
		{"GET", "/ui/", 200, "text/html; charset=utf-8", "no-store", false},
		{"GET", "/ui/main-QOLBMA6B.js", 200, "text/javascript; charset=utf-8", "public, max-age=31536000, immutable", true},
		{"HEAD", "/ui/main-QOLBMA6B.js", 200, "text/javascript; charset=utf-8", "public, max-age=31536000, immutable", true},
		{"GET", "/ui/sans-VX3WN42K.woff2", 200, "font/woff2", "public, max-age=31536000, immutable", false},
		{"GET", "/ui/missing.js", 404, "text/plain; charset=utf-8", "", false},
		{"POST", "/ui/", 405, "text/plain; charset=utf-8", "", false},
	} {
		r := httptest.NewRequest(tt.method, tt.path, nil)
		r.Header.Set("Accept-Encoding", "br, gzip")
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, r)
		h := w.Header()
		if w.Code != tt.status && !(tt.status == 307 && w.Code == 301) {
			t.Errorf("%s %s: %d", tt.method, tt.path, w.Code)
			continue
		}
		if tt.status == 307 {
			if h.Get("Location") != Path {
				t.Errorf("%s leads to %s", tt.path, h.Get("Location"))
			}
			continue
		}
		if h.Get("Content-Type") != tt.kind || h.Get("Cache-Control") != tt.cache || (h.Get("Content-Encoding") == "gzip") != tt.zipped {
			t.Errorf("%s %s: %v", tt.method, tt.path, h)
		}
		if policy := h.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") ||
			!strings.Contains(policy, "frame-ancestors 'none'") || !strings.Contains(policy, "require-trusted-types-for 'script'") {
			t.Errorf("%s %s: policy %q", tt.method, tt.path, policy)
		}
		if h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Referrer-Policy") != "no-referrer" {
			t.Errorf("%s %s: %v", tt.method, tt.path, h)
		}
		if tt.method == "HEAD" && w.Body.Len() > 0 {
			t.Errorf("HEAD has a body of %d bytes", w.Body.Len())
		}
		if tt.zipped && tt.method == "GET" {
			z, err := gzip.NewReader(bytes.NewReader(w.Body.Bytes()))
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(z); err != nil || string(got) != script {
				t.Errorf("%s: %d bytes, %v", tt.path, len(got), err)
			}
		}
	}
}

func TestRoot_LeadsOnlyBrowsersToTheConsole(t *testing.T) {
	for _, tt := range []struct {
		method, accept string
		status         int
	}{
		{"GET", "text/html,application/xhtml+xml,*/*;q=0.8", http.StatusFound},
		{"GET", "*/*", http.StatusNotFound},
		{"GET", "", http.StatusNotFound},
		{"POST", "text/html", http.StatusNotFound},
	} {
		r := httptest.NewRequest(tt.method, "/", nil)
		r.Header.Set("Accept", tt.accept)
		w, unknown := httptest.NewRecorder(), httptest.NewRecorder()
		Root(w, r)
		http.NotFound(unknown, r)
		if w.Code != tt.status {
			t.Errorf("%s with %q: status %d, want %d", tt.method, tt.accept, w.Code, tt.status)
		}
		if tt.status == http.StatusFound {
			if to := w.Header().Get("Location"); to != Path {
				t.Errorf("leads to %q", to)
			}
		} else if w.Body.String() != unknown.Body.String() {
			t.Errorf("%s with %q: %q, want %q", tt.method, tt.accept, w.Body, unknown.Body)
		}
	}
}
