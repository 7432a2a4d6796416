package listen

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestAccess(t *testing.T) {
	const ok, forbidden, misdirected = http.StatusOK, http.StatusForbidden, http.StatusMisdirectedRequest
	type header = map[string]string
	friend := Access{Origins: []string{"https://friend.example"}}
	all := Access{Origins: []string{"*"}, Hosts: []string{"*"}}
	kv := Access{Hosts: []string{"kv.example"}}
	own := Access{Own: []string{"/ui/"}, Origins: []string{"*"}, Names: []string{"node1.example"}}
	link := header{"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}
	browser := header{"User-Agent": "Mozilla/5.0 (X11; Linux x86_64)", "Accept-Language": "en"} // all that is sent to the page's own server without TLS
	for _, c := range []struct {
		name    string
		access  Access
		local   string // address of the server; default loopback
		method  string // default POST
		path    string // default /
		host    string
		header  header
		want    int
		allowed string
	}{
		{name: "a program", host: "127.0.0.1:2379", want: ok},
		{name: "a program, by IPv6", host: "[::1]:2379", want: ok},
		{name: "a program, by IPv6 without a port", host: "[::1]", want: ok},
		{name: "a program, by localhost", host: "LocalHost:2379", want: ok},
		{name: "a program, by the machine's name", host: "node1:2379", want: ok},
		{name: "a program, by an advertised name", access: Access{Names: []string{"node1.example"}}, host: "node1.example:2379", want: ok},
		{name: "a probe of HTTP/1.0", host: "", want: ok},
		{name: "a program that names the server as the origin", host: "127.0.0.1:2379", header: header{"Origin": "http://127.0.0.1:2379"}, want: ok},
		{name: "an address typed into a browser", host: "localhost", method: "GET", header: header{"Sec-Fetch-Site": "none"}, want: ok},
		{name: "a link", host: "localhost", method: "GET", header: link, want: ok},

		{name: "another site", host: "localhost", header: header{"Origin": "https://page.example"}, want: forbidden},
		{name: "no origin", host: "localhost", header: header{"Origin": "null"}, want: forbidden},
		{name: "another port", host: "localhost:2379", header: header{"Origin": "http://localhost:80"}, want: forbidden},
		{name: "an image", host: "localhost", method: "GET", header: header{"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "image"}, want: forbidden},
		{name: "an image of another port", host: "localhost", method: "GET", header: header{"Sec-Fetch-Site": "same-site"}, want: forbidden},
		{name: "a form that opens a page", host: "localhost", header: link, want: forbidden},
		{name: "a request for permission", host: "localhost", method: "OPTIONS", header: header{"Origin": "https://page.example"}, want: forbidden},

		{name: "a page that is allowed", access: friend, host: "localhost", header: header{"Origin": "https://friend.example"}, want: ok, allowed: "https://friend.example"},
		{name: "a page that is not", access: friend, host: "localhost", header: header{"Origin": "https://friend.example:1"}, want: forbidden},
		{name: "all pages allowed", access: all, host: "any.example", header: header{"Origin": "https://page.example"}, want: ok, allowed: "*"},
		{name: "all pages allowed, an image", access: all, host: "localhost", header: header{"Sec-Fetch-Site": "cross-site"}, want: ok},

		{name: "a program, by another name", host: "store.example:2379", header: header{"User-Agent": "curl/8.5", "Accept-Encoding": "gzip, deflate"}, want: ok},
		{name: "a name bound to loopback", host: "page.example:2379", method: "GET", header: browser, want: misdirected},
		{name: "a page that hides what it can", host: "page.example:2379", method: "GET", header: header{"Accept-Language": "", "User-Agent": "curl/8.5"}, want: misdirected},
		{name: "Node's fetch", access: own, path: "/ui/", host: "store.example:2379", header: header{"Accept-Language": "*", "Sec-Fetch-Mode": "cors", "User-Agent": "node"}, want: ok},
		{name: "a page that imitates Node", host: "page.example:2379", method: "GET", header: header{"Accept-Language": "*", "User-Agent": "node"}, want: misdirected},
		{name: "a browser without languages", host: "page.example:2379", method: "GET", header: header{"User-Agent": "Mozilla/5.0"}, want: misdirected},
		{name: "a write of a page with such a name", host: "page.example:2379", header: header{"Origin": "http://page.example:2379"}, want: misdirected},
		{name: "a health check by any name", host: "page.example", method: "GET", path: "/health", header: browser, want: ok},
		{name: "a part of a health check", host: "page.example", method: "GET", path: "/livez/serializable_read", header: browser, want: ok},
		{name: "a path that begins like it", host: "page.example", method: "GET", path: "/healthy", header: browser, want: misdirected},
		{name: "metrics for another site, which cannot read them", host: "localhost", method: "GET", path: "/metrics", header: header{"Origin": "https://page.example"}, want: ok},
		{name: "metrics for a page that may use the API", access: friend, host: "localhost", method: "GET", path: "/metrics", header: header{"Origin": "https://friend.example"}, want: ok, allowed: "https://friend.example"},
		{name: "a program, by any name of another address", local: "10.0.0.1", host: "page.example:2379", want: ok},
		{name: "a name bound to another address", local: "10.0.0.1", host: "page.example:2379", method: "GET", header: browser, want: misdirected},
		{name: "metrics by such a name", local: "10.0.0.1", host: "page.example", method: "GET", path: "/metrics", header: browser, want: misdirected},
		{name: "metrics for a program, by a name that is not listed", access: kv, host: "other.example", method: "GET", path: "/metrics", want: ok},
		{name: "an allowed page, by any name", access: friend, host: "store.example", header: header{"Origin": "https://friend.example"}, want: ok, allowed: "https://friend.example"},
		{name: "a page of that name", local: "10.0.0.1", host: "page.example:2379", header: header{"Origin": "http://page.example:2379"}, want: misdirected},
		{name: "a name that is listed", access: kv, host: "kv.example:2379", want: ok},
		{name: "a name that is not", access: kv, local: "10.0.0.1", host: "page.example:2379", want: misdirected},
		{name: "an address beside the list", access: kv, host: "127.0.0.1:2379", want: ok},

		{name: "an own path, for a program", access: own, path: "/ui/x", host: "localhost", want: ok},
		{name: "an own path, for an own page", access: own, path: "/ui/x", host: "localhost:1", header: header{"Origin": "http://localhost:1"}, want: ok},
		{name: "an own path, through a link", access: own, path: "/ui/", method: "GET", host: "localhost", header: link, want: ok},
		{name: "an own path, for a page that may use others", access: own, path: "/ui/x", host: "localhost", header: header{"Origin": "https://page.example"}, want: forbidden},
		{name: "another path, for the same page", access: own, path: "/uix", host: "localhost", header: header{"Origin": "https://page.example"}, want: ok, allowed: "*"},
		{name: "an own path, by a name bound to another address", access: own, path: "/ui/", method: "GET", local: "10.0.0.1", host: "page.example", header: browser, want: misdirected},
		{name: "an own path, by such a name, for a program", access: own, path: "/ui/", method: "GET", local: "10.0.0.1", host: "page.example", want: ok},
		{name: "an own path, by an advertised name", access: own, path: "/ui/", method: "GET", local: "10.0.0.1", host: "node1.example", want: ok},
	} {
		t.Run(c.name, func(t *testing.T) {
			method, local := c.method, c.local
			if method == "" {
				method = http.MethodPost
			}
			if local == "" {
				local = "127.0.0.1"
			}
			r := httptest.NewRequest(method, cmp.Or(c.path, "/"), nil)
			r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(&net.TCPAddr{IP: net.ParseIP(local)})))
			r.Host = c.host
			for name, value := range c.header {
				r.Header.Set(name, value)
			}
			served := false
			w := httptest.NewRecorder()
			server := NewHTTP(c.access, nil)
			server.Server(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })).Handler.ServeHTTP(w, r)
			if w.Code != c.want || served != (c.want == ok) || (server.metrics.pagesRefused.Value() == 0) != served {
				t.Errorf("%d, served %v, %d refused; want %d", w.Code, served, server.metrics.pagesRefused.Value(), c.want)
			}
			if allowed := w.Header().Get("Access-Control-Allow-Origin"); allowed != c.allowed {
				t.Errorf("%q may read the answer, want %q", allowed, c.allowed)
			}
		})
	}
	if !(Access{Hosts: []string{"other.example"}}).AllowsHost(tls.Server(localConn{local: &net.TCPAddr{IP: net.ParseIP("127.0.0.1")}}, new(tls.Config)), "kv.example") {
		t.Error("a name is refused that a certificate has proven")
	}
}

// localConn has nothing but a local address.
type localConn struct {
	net.Conn
	local net.Addr
}

func (c localConn) LocalAddr() net.Addr { return c.local }
