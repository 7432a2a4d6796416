package state

import (
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
)

// PublicKeyID returns the TokenKey.ID of a public key.
func PublicKeyID(public []byte) uint64 { return auth.PublicKeyID(public) }

// DropTokenKeys returns the request that removes the matching token keys of a view, or nil if there are none.
func (v *View) DropTokenKeys(match func(TokenKey) bool) *commandpb.AuthRequest {
	var changes []*commandpb.AuthChange
	for _, k := range v.Users().TokenKeys() {
		if match(k) {
			changes = append(changes, &commandpb.AuthChange{Op: commandpb.AuthChange_DROP_TOKEN_KEY, KeyID: k.ID})
		}
	}
	if changes == nil {
		return nil
	}
	return &commandpb.AuthRequest{Changes: changes}
}

// applyTokenKey applies a change of token keys by the rules of adminFormat. It returns false for other changes.
func applyTokenKey(change *auth.Change, c *commandpb.AuthChange) (f *fault.Fault, ok bool) {
	switch c.Op {
	case commandpb.AuthChange_ADD_TOKEN_KEY: // proposed before the format was raised; it would never sign
	case commandpb.AuthChange_ADD_PUBLIC_KEY:
		f = change.AddPublicKey(c.Key, c.Created)
	case commandpb.AuthChange_RETIRE_TOKEN_KEYS:
		change.RetireTokenKeys()
	case commandpb.AuthChange_DROP_TOKEN_KEY:
		change.DropTokenKey(c.KeyID)
	default:
		return nil, false
	}
	return f, true
}
