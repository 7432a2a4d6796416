package api

import (
	"net"
	"net/http"

	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// maySeeNames reports whether the metrics for a request on the client port may name the locks, queues and users of all
// teams. It uses this member's own state, so that scraping works without a quorum.
func (a *API) maySeeNames(r *http.Request) bool {
	view := a.backend.View()
	users := view.Users()
	name, password, hasPassword := r.BasicAuth()
	if !hasPassword || !users.Enabled() {
		access, err := a.gate.Auth.Access(gate.HTTPContext(r), view)
		return err == nil && access.Hash() == nil
	}
	u, _ := users.User(name)
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	return a.logins.Passwords.Verify(r.Context(), name, address, u.PasswordHash, password) == nil &&
		view.Access(state.Principal{User: name, Revision: uint64(users.Revision())}).Hash() == nil
}
