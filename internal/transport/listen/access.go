package listen

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// Access decides which web pages may use an HTTP API. A browser sends the requests of
// any page that its user opens, also to addresses that only the user's machine can
// reach. Programs are not affected (see fromBrowser).
//
// Two checks are needed. The first is for the page's origin, which the browser sends: it
// must be the server itself or listed. But a page can also bind its own host name to the
// server's address, and then the browser takes the server for the page's origin. So a
// request of a browser must be addressed to a host name that no page can bind.
//
// Pages cannot send gRPC. Because of its content type, a browser first asks for
// permission with an OPTIONS request, which is answered here.
type Access struct {
	Origins []string // other origins whose pages may use the API; "*": all

	// Hosts are names to which requests in clear text may be addressed, besides IP
	// addresses, names without a dot, and Names; "*": all. If there are none, only
	// requests of browsers are checked.
	Hosts []string
	Names []string // this server's own host names

	// Own are path prefixes that only the server's own pages may use, whatever Origins says.
	Own []string
}

// probes lists the paths, including their subpaths, that are exempt from the host and origin checks, because load
// balancers and monitors may use any host name, and some pose as browsers. These paths change nothing and reveal no data.
var probes = []string{"/health", "/livez", "/readyz", "/version"}

// metricsPath is exempt likewise, except that a page must not read it through a host name of its own.
const metricsPath = "/metrics"

// fromBrowser reports whether a browser may have sent r. After DNS rebinding, a page's GET requests have neither Origin
// nor Sec-Fetch-Site, because they are same-origin and without TLS. But a page cannot omit Accept-Language, and most
// browsers do not let it change User-Agent.
//
// Node's fetch sends "Accept-Language: *", as a page may. But it also sends Sec-Fetch-Mode, which a page cannot set, and which a
// browser sends only together with Sec-Fetch-Site. To a host name without TLS, Node 26 omits that header. A page can then send
// exactly the same request, so it counts as that of a browser.
//
// Package web passes on every request that has one of these headers.
func fromBrowser(r *http.Request) bool {
	isNode := r.Header.Get("Accept-Language") == "*" && r.Header.Get("Sec-Fetch-Mode") != ""
	if _, sent := r.Header["Accept-Language"]; sent && !isNode {
		return true
	}
	for _, name := range []string{"Origin", "Sec-Fetch-Site", "Referer"} {
		if _, sent := r.Header[name]; sent {
			return true
		}
	}
	return strings.HasPrefix(r.UserAgent(), "Mozilla/")
}

// HideBrowser removes the headers by which a server recognizes a browser, from a request that a proxy has checked and
// forwards under another host name.
func HideBrowser(h http.Header) {
	for _, name := range []string{"Accept-Language", "Origin", "Sec-Fetch-Site", "Referer"} {
		h.Del(name)
	}
	if strings.HasPrefix(h.Get("User-Agent"), "Mozilla/") {
		h.Del("User-Agent")
	}
}

// guard returns a handler that passes requests to next if a allows them.
func (a Access) guard(next http.Handler, refused *metric.Counter) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a, own := a, slices.ContainsFunc(a.Own, func(path string) bool { return strings.HasPrefix(r.URL.Path, path) })
		if own {
			a.Origins = nil
		}
		isProbe := slices.ContainsFunc(probes, func(path string) bool { return r.URL.Path == path || strings.HasPrefix(r.URL.Path, path+"/") })
		open := isProbe || r.URL.Path == metricsPath
		origin, ok := a.allowsPage(r)
		// A page of a listed origin may use the API under any name.
		if r.TLS == nil && !a.knows(r.Host) && ((len(a.Hosts) > 0 && !open) || (fromBrowser(r) && !isProbe && origin == "")) {
			refused.Inc()
			http.Error(w, fmt.Sprintf("A web page could have bound the host name %q to this address.\n"+
				"Use an IP address or TLS, or add the name to --host-whitelist.", r.Host), http.StatusMisdirectedRequest)
			return
		}
		if !ok && !open {
			refused.Inc()
			http.Error(w, a.explainOrigin(r, own), http.StatusForbidden)
			return
		}
		if origin != "" {
			h := w.Header()
			h.Set("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
			h.Set("Access-Control-Allow-Origin", origin)
			h.Set("Access-Control-Allow-Headers", "accept, content-type, authorization")
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// explainOrigin returns the error for a request that allowsPage has rejected. own means that Origins does not apply to its path.
func (a Access) explainOrigin(r *http.Request, own bool) string {
	text := "A web page of another site sent this request."
	if !own {
		text += "\nTo allow that, add the page's origin to --cors."
	}
	page, err := url.Parse(r.Header.Get("Origin"))
	if err != nil || page.Host == "" {
		return text
	}
	if !strings.EqualFold(page.Host, r.Host) {
		text += fmt.Sprintf("\nThe page is at %.300q, but the request is addressed to %.300q. If it is the console behind a reverse proxy, "+
			"let that pass the Host header unchanged, with its port. In nginx: proxy_set_header Host $http_host;", page.Host, r.Host)
	}
	if r.TLS == nil && !a.knows(page.Host) {
		text += fmt.Sprintf("\nWithout TLS to this server, a console at %.300q needs that name in --host-whitelist, "+
			"beside the names that other clients use.", page.Hostname())
	}
	return text
}

// AllowsHost reports whether programs may address requests on conn to host, which may include a port. Under TLS, the
// certificate has proven the name.
func (a Access) AllowsHost(conn net.Conn, host string) bool {
	_, secure := ConnectionState(conn)
	return secure || len(a.Hosts) == 0 || a.knows(host)
}

// knows reports whether host is safe from DNS rebinding: an IP address, a name under .localhost, a configured name, or
// a name without a dot, which the public DNS does not resolve. An empty host, as some old probes send, is safe too.
func (a Access) knows(host string) bool {
	name := host
	if h, _, err := net.SplitHostPort(host); err == nil {
		name = h
	}
	name = strings.ToLower(strings.Trim(name, "[]"))
	if _, err := netip.ParseAddr(name); err == nil || !strings.Contains(name, ".") || strings.HasSuffix(name, ".localhost") {
		return true
	}
	return slices.Contains(a.Hosts, "*") || slices.Contains(a.Hosts, name) || slices.Contains(a.Names, name)
}

// allowsPage reports whether r was sent by a program, or by a page that may use the API.
// If it returns an origin, its pages may read the response.
func (a Access) allowsPage(r *http.Request) (origin string, ok bool) {
	origin = r.Header.Get("Origin")
	all := slices.Contains(a.Origins, "*")
	switch {
	case origin == "":
		// Browsers omit the origin if the page cannot read the response. They also do so
		// for links, which the user may follow.
		site := r.Header.Get("Sec-Fetch-Site")
		link := r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Dest") == "document"
		return "", all || link || (site != "cross-site" && site != "same-site")
	case all:
		return "*", true
	case slices.Contains(a.Origins, origin):
		return origin, true
	}
	u, err := url.Parse(origin)
	sameOrigin := err == nil && strings.EqualFold(u.Host, r.Host)
	return "", sameOrigin && (r.TLS != nil || a.knows(r.Host))
}
