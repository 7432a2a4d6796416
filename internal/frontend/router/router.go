// Package router serves the routes of the HTTP API at members and proxies: it identifies callers, admits and parses their
// requests, and writes responses and errors.
package router

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/feature/route"
)

// Router serves all routes of a member or proxy. Conn and Routes are required.
//
// The server in front must reject requests from pages of other sites, and replace a session cookie with its token.
type Router struct {
	// Conn must lead to an rpc.Pipe: only there does a server trust the address and certificate that a call names.
	Conn   grpc.ClientConnInterface
	Routes []route.Route

	Namespace string // see route.Host.Namespace

	// Admit, if not nil, may reject a request before it is parsed.
	Admit func(*http.Request, *route.Route) error

	// UrgentFailed, if not nil, receives the errors of urgent routes.
	UrgentFailed func(error)

	// Others serves the paths without a route. By default they have status 404.
	Others http.Handler
}

var errPath = kvstore.Errorf(http.StatusNotFound, "there is no such path; docs/reference/api.md lists them")

// Handler returns the handler of all routes.
func (ro Router) Handler() http.Handler {
	mux, logins := http.NewServeMux(), newLogins()
	// A second mux finds the paths that exist with other methods. In the first, their patterns could conflict.
	paths, allowed := http.NewServeMux(), map[string][]string{}
	for _, row := range ro.Routes {
		mux.Handle(row.Pattern, ro.handlerOf(&row, logins))
		allowed[row.Path()] = append(allowed[row.Path()], row.Method())
	}
	for path, methods := range allowed {
		list := strings.Join(methods, ", ")
		paths.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Allow", list)
			WriteError(w, kvstore.Errorf(http.StatusMethodNotAllowed,
				"the method is not allowed for this path: this path accepts only %s", list))
		})
	}
	if ro.Others == nil {
		ro.Others = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { WriteError(w, errPath) })
	}
	paths.Handle("/", ro.Others)
	mux.Handle("/", paths)
	return mux
}

func (ro Router) handlerOf(row *route.Route, logins *logins) http.HandlerFunc {
	known, conn := row.QueryParameters(), ro.Conn
	if row.Urgent {
		conn = kvstore.WithReserve(conn)
	}
	serve := func(r *route.Request) (any, error) {
		if ro.Admit != nil {
			if err := ro.Admit(r.Request, row); err != nil {
				return nil, err
			}
		}
		if err := row.CheckConditions(r.Header); err != nil {
			return nil, err
		}
		if err := r.Parse(known); err != nil {
			return nil, err
		}
		return row.Serve(r)
	}
	return func(w http.ResponseWriter, httpRequest *http.Request) {
		caller := callerOf(httpRequest, conn, logins)
		r := &route.Request{
			Request: httpRequest, Store: kvstore.NewStore(caller), Caller: caller.key(), Writer: w, Route: row, Identity: caller,
		}
		r.Store.User = caller.claimedUser()
		result, err := serve(r)
		if err != nil {
			if row.Urgent && ro.UrgentFailed != nil {
				ro.UrgentFailed(err)
			}
			write(w, errorResponse(err, ro.grantsFor(r, caller, err)))
			return
		}
		write(w, route.ResponseOf(result))
	}
}

// grantsFor returns the commands that remedy an error, if it is a missing permission.
func (ro Router) grantsFor(r *route.Request, c *caller, err error) (commands []string) {
	if r.Route.Needs == nil || !kvstore.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	role := cmp.Or(c.onlyRole(r.Context()), permission.AnyRole)
	for _, g := range r.Route.Needs(r) {
		commands = append(commands, permission.GrantCommand("kvorum", role, g.Permission, g.Subject.Arguments(ro.Namespace)))
	}
	return commands
}

func write(w http.ResponseWriter, r route.Response) {
	h := w.Header()
	if r.Status != http.StatusNoContent {
		h.Set("Content-Type", cmp.Or(r.ContentType, "application/octet-stream"))
	}
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(cmp.Or(r.Status, http.StatusOK))
	_, _ = w.Write(r.Body) // the client may have disconnected
	if len(r.Tail) > 0 {
		_, _ = w.Write(r.Tail)
	}
}

// ConsoleHeader marks the requests of the console. Pages of other origins cannot send it, so a session cookie
// counts only together with it.
const ConsoleHeader = "Kvorum-Console"

// CookieName returns the name of the session cookie. It contains the cluster's ID, because browsers send a cookie to
// all ports of a host. A cookie with the prefix __Host- cannot come from a connection without TLS.
func CookieName(cluster uint64, secure bool) string {
	name := fmt.Sprintf("kvorum-%x", cluster)
	if secure {
		return "__Host-" + name
	}
	return name
}

// WithCookie returns a request of the console with the token from its session cookie as Authorization. It returns
// any other request unchanged.
func WithCookie(r *http.Request, name string) *http.Request {
	if r.Header.Get(ConsoleHeader) == "" || r.Header.Get("Authorization") != "" {
		return r
	}
	if c, err := r.Cookie(name); err == nil {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", c.Value)
	}
	return r
}
