package upstream

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
)

// httpForwarder forwards HTTP requests other than gRPC.
type httpForwarder struct {
	up        *Upstream
	transport *http.Transport
	turn      atomic.Uint32
}

func (h *httpForwarder) init(u *Upstream) {
	h.up = u
	h.transport = &http.Transport{
		DialContext: func(ctx context.Context, _, host string) (net.Conn, error) {
			address, err := addressOf(host)
			if err != nil {
				return nil, err
			}
			conn, err := dial(ctx, address, "http/1.1", u.options.TLS)
			if err != nil {
				err = dialError{err}
			}
			return conn, err
		},
		MaxIdleConnsPerHost: 64,
		DisableCompression:  true,
	}
}

// dialError is an error from before anything was sent.
type dialError struct{ error }

// http.Transport keeps idle connections by host, but an address also has a
// scheme or a path. So the whole address is encoded as the host.
func hostOf(address string) string { return hex.EncodeToString([]byte(address)) }

func addressOf(host string) (string, error) {
	name, _, err := net.SplitHostPort(host)
	if err != nil {
		return "", err
	}
	address, err := hex.DecodeString(name)
	return string(address), err
}

// HTTP returns a handler that forwards requests and responses unchanged.
// Restrictions for web pages must be checked before: the member cannot
// recognize their requests.
func (u *Upstream) HTTP() http.Handler {
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.Header.Del("Origin")
			r.Out.Header.Del("Sec-Fetch-Site")
			r.SetXForwarded()
		},
		FlushInterval: -1,
		Transport:     &u.http,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, "no member is available: "+err.Error(), http.StatusServiceUnavailable)
		},
	}
}

// RoundTrip sends a request to the next healthy member, and to another one only
// if the connection fails (U1).
func (h *httpForwarder) RoundTrip(r *http.Request) (*http.Response, error) {
	candidates := h.up.candidates()
	if len(candidates) == 0 || h.up.waitReady(r.Context()) != nil {
		return nil, errors.New(h.up.reasons())
	}
	body := r.Body
	turn := int(h.turn.Add(1) % uint32(len(candidates)))
	for i := 0; ; i++ {
		out := r.Clone(r.Context())
		direct(out, candidates[(turn+i)%len(candidates)])
		if body != nil {
			out.Body = io.NopCloser(body) // the transport closes it even if the connection fails
		}
		resp, err := h.transport.RoundTrip(out)
		if !errors.As(err, new(dialError)) || i+1 == len(candidates) {
			return resp, err
		}
	}
}

// direct addresses a request to a member.
func direct(r *http.Request, m *member) {
	r.URL.Host = hostOf(m.address)
	if u, err := url.Parse(m.address); err == nil {
		r.Host = u.Host
	}
}

// ready reports whether a member passes its readiness probe.
func (h *httpForwarder) ready(ctx context.Context, m *member) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://member/readyz", nil)
	if err != nil {
		return false
	}
	direct(r, m)
	response, err := h.transport.RoundTrip(r)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// candidates returns the healthy members. If there are none, it returns the
// configured ones, which can at least explain the failure.
func (u *Upstream) candidates() (all []*member) {
	var others []*member
	for _, m := range u.all() {
		switch {
		case m.is(healthy):
			all = append(all, m)
		case m.configured.Load() && !m.is(foreign):
			others = append(others, m)
		}
	}
	if len(all) == 0 {
		return others
	}
	return all
}

// Transport sends the proxy's own HTTP requests to a member. It ignores the host in their URLs.
func (u *Upstream) Transport() http.RoundTripper { return &u.http }
