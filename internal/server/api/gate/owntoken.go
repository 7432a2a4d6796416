package gate

import (
	"crypto/rand"
	"crypto/subtle"
)

// ownToken is valid in this process only, and never leaves it.
var ownToken = rand.Text()

// OwnToken returns the token with which the member calls its own gRPC services as state.Cluster.
func OwnToken() string { return ownToken }

func isOwnToken(text string) bool {
	return len(text) == len(ownToken) && subtle.ConstantTimeCompare([]byte(text), []byte(ownToken)) == 1
}
