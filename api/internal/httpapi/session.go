package httpapi

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/api/internal/gate"
	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/client/coord"
	"github.com/kvorum/kvorum/rpc"
)

// readPaths are the only ones that serve the console with --console=readonly, besides GET
// below Prefix.
var readPaths = map[string]bool{
	Prefix + "session":        true,
	Prefix + "export":         true,
	"/v3/kv/range":            true,
	"/v3/watch":               true,
	"/v3/lease/leases":        true,
	"/v3/lease/timetolive":    true,
	"/v3/cluster/member/list": true,
	"/v3/maintenance/status":  true,
	"/v3/auth/status":         true,
	"/v3/auth/user/get":       true,
	"/v3/auth/user/list":      true,
	"/v3/auth/role/get":       true,
	"/v3/auth/role/list":      true,
}

func reads(r *http.Request) bool {
	return readPaths[r.URL.Path] || r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, Prefix)
}

var errReadOnly = status.Error(codes.PermissionDenied, "kvorum: the console is read-only (--console=readonly)")

// Session returns a handler for requests of the console: their cookie takes the place of a
// token. It passes all other requests on unchanged.
func (a *API) Session(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(coord.ConsoleHeader) != "" {
			if a.options.ReadOnly && !reads(r) {
				refuse(w, 0, errReadOnly)
				return
			}
			r = coord.WithCookie(r, a.cookieName(r))
		}
		next.ServeHTTP(w, r)
	})
}

// cookieName contains the cluster's ID, since browsers send a cookie to all ports of a host.
// With the prefix __Host- a cookie cannot come from a connection without TLS.
func (a *API) cookieName(r *http.Request) string {
	name := fmt.Sprintf("kvorum-%x", uint64(a.backend.Status().Cluster))
	if r.TLS != nil {
		name = "__Host-" + name
	}
	return name
}

func (a *API) cookie(r *request, value string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name: a.cookieName(r.Request), Value: value, MaxAge: maxAge, Path: "/",
		HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	}
}

type session struct {
	Auth    bool     `json:"auth"`
	User    string   `json:"user"`
	Roles   []string `json:"roles"`
	Console string   `json:"console"`

	// Without a quorum, no user can log in: how many voting members do not answer, and how many there
	// are. Their names are for users only.
	Silent  int `json:"silent,omitempty"`
	Members int `json:"members,omitempty"`
}

func (a *API) sessionOf(user string) session {
	users := a.backend.View().Users()
	s := session{Auth: users.Enabled(), User: user, Roles: []string{}, Console: "on"}
	if a.options.ReadOnly {
		s.Console = "readonly"
	}
	if u, ok := users.User(user); ok && len(u.Roles) > 0 {
		s.Roles = u.Roles
	}
	return s
}

func (a *API) getSession(r *request) (any, error) {
	p, err := a.gate.HTTPPrincipal(r.Request, a.backend.View())
	if err != nil && !gate.Unauthorized(err) { // a session that is over is none
		return nil, err
	}
	s := a.sessionOf(p.User)
	if s.Auth && p.User == "" && a.backend.Status().Leader == 0 {
		for _, m := range a.ask() {
			if m.Learner {
				continue
			}
			s.Members++
			if !m.Answers {
				s.Silent++
			}
		}
	}
	return s, nil
}

// loginBytesMax is the size of a name with its password.
const loginBytesMax = 4 << 10

// login calls the service by which all clients log in, so the same limits apply.
func (a *API) login(r *request) (any, error) {
	var asked struct{ Name, Password string }
	body := json.NewDecoder(http.MaxBytesReader(nil, r.Body, loginBytesMax))
	if err := body.Decode(&asked); err != nil {
		return nil, invalid(`the body must be {"name": "…", "password": "…"}`)
	}
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	ctx := metadata.NewOutgoingContext(r.ctx, metadata.Pairs(rpc.ForwardedFor, host, rpc.ForwardedCertificate, ""))
	response, err := pb.NewAuthClient(r.services).Authenticate(ctx, &pb.AuthenticateRequest{Name: asked.Name, Password: asked.Password})
	if s := status.Convert(err); s.Message() == fault.AuthFailed.Text {
		return nil, status.Error(codes.Unauthenticated, s.Message())
	}
	if err != nil {
		return nil, err
	}
	http.SetCookie(r.response, a.cookie(r, response.Token, 0))
	return a.sessionOf(asked.Name), nil
}

func (a *API) logout(r *request) (any, error) {
	http.SetCookie(r.response, a.cookie(r, "", -1))
	return a.sessionOf(""), nil
}
