// Package v2 serves etcd's v2 API, HTTP with JSON, on the keys of the v3 API: the node
// /foo/bar is the key of that name. Package state decides how requests change the tree
// of nodes; this package parses them and encodes the responses.
//
// It behaves like etcd 3.4 with --enable-v2, except for the differences that
// test/compat lists. It stores nothing of its own: each request reads one view or
// proposes one command.
package v2

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/watch"
)

// Backend is the member behind the API.
type Backend interface {
	gate.Backend

	// Hub returns the source of events.
	Hub() *watch.Hub

	// Traffic returns statistics of the messages between members.
	Traffic() memberinfo.Traffic

	// ExpiredNodes returns how many files and directories this member has removed
	// because their TTL was over.
	ExpiredNodes() uint64
}

// Options have no defaults: package api sets all of them.
type Options struct {
	// Members changes the members as clients of the v3 API do, so that the same changes
	// are refused.
	Members   pb.ClusterServer
	Passwords *login.Passwords
	Logger    *slog.Logger
}

// Handler serves all paths below /v2.
type Handler struct {
	// Immutable after New.
	options Options
	gate    *gate.Gate
	backend Backend
	started time.Time

	counts counts
	recent recent
	date   date
}

// New returns the Handler of a backend.
func New(o Options, g *gate.Gate, b Backend) *Handler {
	return &Handler{options: o, gate: g, backend: b, started: time.Now()}
}

// Guard returns a handler that serves this API and passes all other requests to next.
// It must come before any router that looks at the encoded path, where ..%2f would lead
// out of the keys.
func (h *Handler) Guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clean := cleaned(r.URL.Path)
		switch {
		case !ours(r.URL.Path) && !ours(clean):
			next.ServeHTTP(w, r)
		case clean != r.URL.Path:
			to := url.URL{Path: clean, RawQuery: r.URL.RawQuery}
			http.Redirect(w, r, to.String(), http.StatusMovedPermanently)
		default:
			h.ServeHTTP(w, r)
		}
	})
}

func ours(p string) bool { return p == "/v2" || strings.HasPrefix(p, "/v2/") }

// cleaned resolves dots and empty segments, and keeps a trailing slash.
func cleaned(p string) string {
	c := path.Clean("/" + p)
	if strings.HasSuffix(p, "/") && c != "/" {
		c += "/"
	}
	return c
}

// ServeHTTP serves a request with a clean path.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := cmp.Or(h.gate.Admission.AwaitRecovery(r.Context(), false), h.gate.Admission.CheckCopied()); err != nil {
		w.Header().Set("Retry-After", "1")
		writeMessage(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	if h.gate.Audit.Records(false, nil) {
		v, r := h.audited(w, r)
		defer v.end(0)
		h.serve(v, r)
		return
	}
	h.serve(w, r)
}

func (h *Handler) serve(w http.ResponseWriter, r *http.Request) {
	place, rest, below := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v2/"), "/")
	switch {
	case place == "keys":
		h.keys(w, r)
	case place == "members":
		h.serveMembers(w, r, rest)
	case place == "machines" && !below:
		h.machines(w, r)
	case place == "stats" && below:
		h.stats(w, r, rest)
	case place == "auth" && below:
		h.auth(w, r, rest)
	default:
		http.NotFound(w, r)
	}
}

// allow reports whether the method is allowed. If not, it answers the request.
func allow(w http.ResponseWriter, r *http.Request, methods ...string) bool {
	for _, m := range methods {
		if m == r.Method {
			return true
		}
	}
	w.Header().Set("Allow", strings.Join(methods, ","))
	http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
	return false
}

// clusterHeader sets the header with the cluster's ID.
func (h *Handler) clusterHeader(header http.Header) {
	header["X-Etcd-Cluster-Id"] = []string{fmt.Sprintf("%x", uint64(h.gate.Status().Cluster))}
}
