package httpapi

import (
	"net/http"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/api/login"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// passwords serves the route by which users change their own passwords.
type passwords struct {
	gate   *gate.Gate
	hasher *login.Passwords
}

// changePassword changes the password of the caller. It requires the current password, so that a stolen token cannot
// be turned into lasting access.
func (p passwords) changePassword(r *request) (*apiclient.PasswordChanged, error) {
	var q apiclient.PasswordChange
	if err := r.Decode(&q); err != nil {
		return nil, err
	}
	if q.NewPassword == "" {
		return nil, kvstore.Errorf(http.StatusBadRequest, "new_password must not be empty")
	}
	view, err := p.gate.Reads.View(r.ctx, true)
	if err != nil {
		return nil, err
	}
	users := view.Users()
	if !users.Enabled() {
		return nil, fault.AuthNotEnabled
	}
	caller, err := p.gate.Auth.HTTPPrincipal(r.Request.Request, view)
	if err != nil {
		return nil, err
	}
	user, _ := users.User(caller.User) // Verify rejects an empty hash
	if err := p.hasher.Verify(r.ctx, caller.User, rpc.ClientHost(r.ctx), user.PasswordHash, q.Password); err != nil {
		return nil, err
	}
	hash, err := p.hasher.Hash(r.ctx, q.NewPassword)
	if err != nil {
		return nil, err
	}

	// With this revision, the state rejects the command if the verified password has been changed meanwhile.
	caller.Revision = uint64(users.Revision())
	_, err = p.gate.Writes.Propose(gate.WithPrincipal(r.ctx, caller), state.OwnPassword, &commandpb.AuthChange{PasswordHash: hash})
	return &apiclient.PasswordChanged{User: caller.User}, err
}
