package coord

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"google.golang.org/grpc"
)

// Handler returns a handler that serves the routes of modules, and passes requests for all other paths to rest.
// conn must be an rpc.Pipe: only there does a server trust the address and certificate that a call names.
//
// The server in front must reject requests from pages of other sites, and replace a session cookie with its token.
func Handler(conn grpc.ClientConnInterface, modules []Module, rest http.Handler) http.Handler {
	mux, logins := http.NewServeMux(), newLogins()
	// A second mux finds the paths that exist with other methods. In the first, their patterns could conflict.
	paths, allowed := http.NewServeMux(), map[string][]string{}
	for _, m := range modules {
		for _, route := range m.Routes() {
			mux.Handle(route.Pattern, serveRoute(route, conn, logins))
			method, path, _ := strings.Cut(route.Pattern, " ")
			allowed[path] = append(allowed[path], method)
		}
	}
	for path, methods := range allowed {
		paths.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			list := strings.Join(methods, ", ")
			w.Header().Set("Allow", list)
			WriteError(w, Errorf(http.StatusMethodNotAllowed, "this path accepts only %s", list))
		})
	}
	paths.Handle("/", rest)
	mux.Handle("/", paths)
	return mux
}

func serveRoute(route Route, conn grpc.ClientConnInterface, logins *logins) http.HandlerFunc {
	known := strings.Fields(route.Parameters)
	serve := func(r *Request) (_ any, err error) {
		if route.Parameters == AnyParameters {
			return route.Serve(r)
		}
		var body []byte
		if !route.RawBody && r.Body != http.NoBody {
			if body, err = r.ReadBody(formBytesMax); err != nil {
				return nil, err
			}
		}
		if r.Params, err = parseParams(r.URL.RawQuery, body, known); err != nil {
			return nil, err
		}
		return route.Serve(r)
	}
	return func(w http.ResponseWriter, r *http.Request) {
		caller := callerOf(r, conn, logins)
		result, err := serve(&Request{Request: r, Store: NewStore(caller), Caller: caller.key(), Writer: w})
		if err != nil {
			WriteError(w, err)
			return
		}
		switch result := result.(type) {
		case written:
		case nil:
			write(w, Response{Status: http.StatusNoContent})
		case Response:
			write(w, result)
		default:
			write(w, Response{JSON: result})
		}
	}
}

func write(w http.ResponseWriter, r Response) {
	if r.JSON != nil {
		body, err := json.Marshal(r.JSON)
		if err != nil {
			panic("coord: responses always encode: " + err.Error())
		}
		r.Body, r.ContentType = append(body, '\n'), "application/json"
	}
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
