package gate

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"time"

	"github.com/kvorum/kvorum/rpc"
	"github.com/kvorum/kvorum/state"
)

// ownToken is valid in this process only, and never leaves it.
var ownToken = rand.Text()

// OwnToken returns the token with which the member calls its own gRPC services as state.Cluster.
func OwnToken() string { return ownToken }

func isOwnToken(text string) bool {
	return len(text) == len(ownToken) && subtle.ConstantTimeCompare([]byte(text), []byte(ownToken)) == 1
}

// Authenticate returns the principal of a call, and the name in its certificate unless it has a token.
func (au *Auth) Authenticate(ctx context.Context) (p state.Principal, certificate string, err error) {
	if _, hasToken := tokenOf(ctx); !hasToken {
		certificate = rpc.CertificateName(ctx)
	}
	p, _, err = au.identify(ctx, au.backend.View(), time.Now())
	return p, certificate, err
}

// DelegatedToken returns the token with which the member calls its own services for a client that some member has authenticated.
// Members trust each other with that, as they do with the principals of proposals.
func DelegatedToken(p state.Principal) string {
	return ownToken + "/" + hex.EncodeToString(append(binary.BigEndian.AppendUint64(nil, p.Revision), p.User...))
}

// delegator is the inverse of DelegatedToken.
func delegator(token string) (_ state.Principal, ok bool) {
	secret, rest, found := strings.Cut(token, "/")
	if !found || !isOwnToken(secret) {
		return state.Principal{}, false
	}
	b, _ := hex.DecodeString(rest) // this process has encoded it
	return state.Principal{Revision: binary.BigEndian.Uint64(b), User: string(b[8:])}, true
}

func isDelegated(ctx context.Context) bool {
	token, _ := tokenOf(ctx)
	_, ok := delegator(token)
	return ok
}
