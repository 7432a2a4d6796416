package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kvorum/kvorum/kvorumtest"
)

// reverseProxy returns the URL of a proxy for a member. intercept may change a request, or respond to it and return true.
func reverseProxy(t *testing.T, member string, intercept func(http.ResponseWriter, *http.Request) bool) string {
	target, err := url.Parse(member)
	if err != nil {
		t.Fatal(err)
	}
	forward := httputil.NewSingleHostReverseProxy(target)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestPages_CannotPassForNode(t *testing.T) {
	// As after DNS rebinding, a foreign page has the same origin as the member.
	address := reverseProxy(t, kvorumtest.Start(t, 1).Endpoints()[0], func(w http.ResponseWriter, r *http.Request) bool {
		r.Header.Set("User-Agent", "node") // some browsers let a page do that
		if r.URL.Path == "/ui/" {
			fmt.Fprint(w, "<!doctype html>foreign")
		}
		return r.URL.Path == "/ui/"
	})
	p := open(t, strings.Replace(address, "127.0.0.1", "page.test", 1), "")
	p.sees("foreign")
	for _, mode := range []string{"cors", "no-cors", "same-origin"} {
		status := eval[int](p, fmt.Sprintf(`fetch('/api/v1/folder?prefix=/', {
			mode: %q, referrerPolicy: 'no-referrer', headers: { 'Accept-Language': '*', 'Sec-Fetch-Mode': 'cors' },
		}).then(r => r.status)`, mode))
		if status != http.StatusMisdirectedRequest {
			t.Errorf("mode %s: status %d", mode, status)
		}
	}
}

func TestReverseProxy_ErrorNamesARemedyThatWorks(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/a", "1")
	var passesHost atomic.Bool
	address := reverseProxy(t, cluster.Endpoints()[0], func(_ http.ResponseWriter, r *http.Request) bool {
		if !passesHost.Load() {
			r.Host = "upstream"
		}
		return false
	})
	p := open(t, address, "#/keys/a")
	p.edit("2")
	p.click("Save")
	p.sees(fmt.Sprintf(`The page is at %q, but the request is addressed to "upstream"`, strings.TrimPrefix(address, "http://")))
	p.sees("pass the Host header unchanged")
	passesHost.Store(true)
	p.click("Save")
	p.await("the end of the edit", "!location.hash.includes('edit')")
}
