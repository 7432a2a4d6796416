package v2

import (
	"net"
	"net/http"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// identify returns a request with its principal in the context. A request without
// credentials has the zero principal, and thereby the rights of the role guest. One with
// wrong credentials is refused, whatever a guest may do.
func (h *Handler) identify(r *http.Request) (*http.Request, error) {
	view := h.backend.View()
	if !view.Users().Enabled() {
		return r, nil
	}
	p, err := h.principal(r, view)
	if gate.Unauthorized(err) && h.gate.Auth.CatchUp(r.Context()) {
		// The user may have been created, or its password changed, a moment ago.
		if now := h.backend.View(); !now.SameUsers(view) {
			p, err = h.principal(r, now)
		}
	}
	return r.WithContext(gate.WithPrincipal(r.Context(), p)), err
}

// principal returns the user of a password or a token, or else the one that the client
// certificate names, if it exists.
func (h *Handler) principal(r *http.Request, view *state.View) (state.Principal, error) {
	header, users := r.Header.Get("Authorization"), view.Users()
	if header == "" || strings.HasPrefix(header, "Bearer ") {
		p, err := h.gate.Auth.HTTPPrincipal(r, view)
		if _, exists := users.User(p.User); !exists {
			p = state.Principal{}
		}
		if header != "" {
			noteUser(r.Context(), p.User, gate.ByToken)
		}
		return p, err
	}
	name, password, ok := r.BasicAuth()
	if !ok {
		return state.Principal{}, fault.AuthFailed
	}
	noteUser(r.Context(), name, gate.ByPassword)
	u, _ := users.User(name)
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	if err := h.options.Passwords.Verify(r.Context(), name, address, u.PasswordHash, password); err != nil {
		return state.Principal{}, err
	}
	return state.Principal{User: name, Revision: uint64(users.Revision())}, nil
}

// identifyRoot is identify for requests other than those for keys. It answers those that
// need the role root and come from another user, and returns false.
func (h *Handler) identifyRoot(w http.ResponseWriter, r *http.Request) (*http.Request, bool) {
	r, err := h.identify(r)
	if err == nil {
		err = h.gate.Auth.Allow(r.Context(), state.Access.Root)
	}
	if err == nil {
		err = h.gate.Admission.Enter(r.Context(), r.Method == http.MethodGet)
	}
	if err != nil {
		writeFailure(w, err)
	}
	return r, err == nil
}

// writeFailure responds with an error for which a path has no text of its own.
func writeFailure(w http.ResponseWriter, err error) {
	status, text := http.StatusInternalServerError, "Internal Server Error"
	switch {
	case gate.Unauthorized(err):
		status, text = http.StatusUnauthorized, insufficient
	case fault.Of(err) == fault.MembersTooOld:
		text = fault.MembersTooOld.Text
	}
	writeMessage(w, status, text)
}

const insufficient = "Insufficient credentials"

// challenge makes browsers ask for a password. etcd does not send it.
const challenge = `Basic realm="kvorum", charset="UTF-8"`
