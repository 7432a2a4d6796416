package httpapi

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

var errJWT = status.Error(codes.FailedPrecondition,
	"kvorum: tokens are signed with the key in --auth-token: add a new public key to pub-key, then replace priv-key, "+
		"then remove the former public key, and restart all members after each step")

// tokenKeys serves the routes that change the keys which sign login tokens.
type tokenKeys struct {
	gate *gate.Gate
	jwt  bool // tokens are signed with a key of the operator instead
}

// retireTokenKeys makes all members sign with new keys.
func (k tokenKeys) retireTokenKeys(r *request) (*apiclient.TokenKeys, error) {
	return k.changeTokenKeys(r, func(view *state.View) (*commandpb.AuthRequest, int) {
		retire := &commandpb.AuthChange{Op: commandpb.AuthChange_RETIRE_TOKEN_KEYS}
		return &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{retire}}, len(view.Users().TokenKeys())
	})
}

// dropTokenKeys makes the tokens of retired keys invalid.
func (k tokenKeys) dropTokenKeys(r *request) (*apiclient.TokenKeys, error) {
	return k.changeTokenKeys(r, func(view *state.View) (*commandpb.AuthRequest, int) {
		q := view.DropTokenKeys(func(k state.TokenKey) bool { return k.Retired })
		return q, len(q.GetChanges())
	})
}

func (k tokenKeys) changeTokenKeys(r *request, change func(*state.View) (q *commandpb.AuthRequest, keys int)) (*apiclient.TokenKeys, error) {
	view, err := k.gate.Reads.View(r.ctx, true)
	switch {
	case err != nil:
		return nil, err
	case k.jwt:
		return nil, errJWT
	}
	q, keys := change(view)
	if q != nil { // Propose as the cluster: a following cluster has its own keys, but rejects users' writes.
		_, err = k.gate.Writes.Propose(gate.WithPrincipal(r.ctx, state.Cluster), state.Auth, q)
	}
	return &apiclient.TokenKeys{Keys: keys}, err
}
