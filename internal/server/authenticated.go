package server

import (
	"net"

	"github.com/kvorum/kvorum/internal/transport/listen"
)

// authenticated reports whether the other end of a connection has presented a certificate that this member trusts.
func authenticated(conn net.Conn) bool {
	state, _ := listen.ConnectionState(conn)
	return len(state.VerifiedChains) > 0
}
