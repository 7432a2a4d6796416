package httpapi

import (
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/frontend/router"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
)

var errReadOnly = kvstore.Errorf(http.StatusForbidden, "the console is read-only (--console=readonly)")

// AdmitConsole rejects a request of a read-only console, unless it only reads.
func (a *API) AdmitConsole(r *http.Request, onlyReads bool) error {
	if a.options.ReadOnly && !onlyReads && r.Header.Get(router.ConsoleHeader) != "" {
		return errReadOnly
	}
	return nil
}

// Session returns a handler for requests of the console: their cookie takes the place of a
// token. It passes all other requests on unchanged.
func (a *API) Session(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(router.ConsoleHeader) != "" {
			r = router.WithCookie(r, a.cookieName(r))
		}
		next.ServeHTTP(w, r)
	})
}

func (m *member) cookieName(r *http.Request) string {
	return router.CookieName(uint64(m.backend.Status().Cluster), r.TLS != nil)
}

// sessions serves the routes that log in and out.
type sessions struct {
	*member
	monitor *monitor // tells the login page why a cluster has no leader
}

func (ss sessions) cookie(r *request, value string, maxAge int) *http.Cookie {
	return &http.Cookie{
		Name: ss.cookieName(r.Request.Request), Value: value, MaxAge: maxAge, Path: "/",
		HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode,
	}
}

func (ss sessions) sessionOf(user string) *apiclient.Session {
	users := ss.backend.View().Users()
	s := &apiclient.Session{Auth: users.Enabled(), User: user, Roles: []string{}, Console: "on"}
	if ss.options.ReadOnly {
		s.Console = "readonly"
	}
	if u, ok := users.User(user); ok && len(u.Roles) > 0 {
		s.Roles, s.AuthRevision = u.Roles, uint64(users.Revision())
	}
	return s
}

func (ss sessions) getSession(r *request) (*apiclient.Session, error) {
	p, err := ss.gate.Auth.HTTPPrincipal(r.Request.Request, ss.backend.View())
	if err != nil && !gate.Unauthorized(err) { // an expired session counts as no session
		return nil, err
	}
	s := ss.sessionOf(p.User)
	if s.Auth && p.User == "" && ss.backend.Status().Leader == 0 {
		for _, m := range ss.monitor.ask() {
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

// login calls the service by which all clients log in, so the same limits apply.
func (ss sessions) login(r *request) (*apiclient.Session, error) {
	var asked apiclient.Login
	if err := r.Decode(&asked); err != nil {
		return nil, err
	}
	token, err := r.Identity.Login(r.ctx, asked.Name, asked.Password)
	if s := status.Convert(err); s.Message() == fault.AuthFailed.Text {
		return nil, status.Error(codes.Unauthenticated, s.Message())
	}
	if err != nil {
		return nil, err
	}
	http.SetCookie(r.Writer, ss.cookie(r, token, 0))
	session := ss.sessionOf(asked.Name)
	if r.Header.Get(router.ConsoleHeader) == "" { // the console's scripts never see the token
		session.Token = token
	}
	return session, nil
}

func (ss sessions) logout(r *request) (*apiclient.Session, error) {
	http.SetCookie(r.Writer, ss.cookie(r, "", -1))
	return ss.sessionOf(""), nil
}
