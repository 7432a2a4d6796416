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
	"slices"
	"sync/atomic"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// httpForwarder forwards HTTP requests other than gRPC.
type httpForwarder struct {
	up        *Upstream
	transport atomic.Pointer[http.Transport]
}

func (h *httpForwarder) init(u *Upstream) {
	h.up = u
	transport := resolve.NewTransport(func(ctx context.Context, _, host string) (net.Conn, error) {
		address, err := addressOf(host)
		if err != nil {
			return nil, err
		}
		conn, err := u.connect(ctx, address, "http/1.1")
		if err != nil {
			err = failover.DialError{Err: err}
		}
		return conn, err
	}, nil)
	transport.DisableCompression = true
	h.transport.Store(transport)
}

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
			listen.HideBrowser(r.Out.Header)
			r.Out.Header.Del(requestid.Header) // these routes ignore it, but http.Transport would repeat the request
			r.SetXForwarded()
		},
		FlushInterval: -1,
		Transport:     &u.http,
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, "no member is available: "+err.Error(), http.StatusServiceUnavailable)
		},
	}
}

// RoundTrip sends a request to the next healthy member, and to another one if that is safe (UP1).
func (h *httpForwarder) RoundTrip(r *http.Request) (response *http.Response, err error) {
	usable := func(m failover.Member) bool { return m.Usable }
	if !slices.ContainsFunc(h.up.Members(), usable) || h.up.waitReady(r.Context()) != nil {
		return nil, errors.New(reasons(h.up.Members()))
	}
	safety := failover.SafetyOf(r.Method, r.URL.Query())
	if r.Body != nil {
		safety = failover.Never // a body can be read only once
	}
	err = h.up.pool.Send(r.Context(), safety, func(attempt context.Context, e *failover.Endpoint) (err error) {
		// The body of the response outlives the attempt, and ends with the context of the request.
		ctx, cancel := context.WithCancel(r.Context())
		detach := context.AfterFunc(attempt, cancel)
		out := r.Clone(ctx)
		direct(out, e)
		if r.Body != nil {
			out.Body = io.NopCloser(r.Body) // the transport closes it even if the connection fails
		}
		response, err = h.up.pool.Transport(e, h.transport.Load()).RoundTrip(out)
		if !detach() && err == nil {
			response.Body.Close()
			response, err = nil, attempt.Err()
		}
		if r.Body != nil && errors.Is(err, failover.DialError{Err: extension.ForeignCluster}) {
			return extension.ForeignCluster // it was not executed, but cannot move, because its body has been read
		}
		return err
	})
	return response, err
}

// direct addresses a request to a member.
func direct(r *http.Request, e *failover.Endpoint) {
	r.URL.Host = hostOf(e.Address)
	if u, err := url.Parse(e.Address); err == nil {
		r.Host = u.Host
	}
}

// ready reports whether a member passes its readiness probe.
func (h *httpForwarder) ready(ctx context.Context, e *failover.Endpoint) bool {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://member/readyz", nil)
	if err != nil {
		return false
	}
	direct(r, e)
	response, err := h.transport.Load().RoundTrip(r)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// Transport sends the proxy's own HTTP requests to a member. It ignores the host in their URLs.
func (u *Upstream) Transport() http.RoundTripper { return &u.http }
