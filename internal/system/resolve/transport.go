package resolve

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// handshakeTimeout limits a TLS handshake. The kernel accepts connections for a frozen process, and http.Transport continues a
// dial after its request has ended. Without a limit, each request to such a process would leak a connection.
const handshakeTimeout = time.Minute

// NewTransport returns the transport on which every HTTP client of kvorum builds. It uses no HTTP proxy unless dial does.
// Either argument may be nil, for the default of net/http.
func NewTransport(dial func(ctx context.Context, network, address string) (net.Conn, error), config *tls.Config) *http.Transport {
	return &http.Transport{DialContext: dial, TLSClientConfig: config, TLSHandshakeTimeout: handshakeTimeout, MaxIdleConnsPerHost: 64}
}

// RenewTransport makes later requests use new connections, and closes each old one once it is idle. CloseIdleConnections alone
// would not do that, since the next request cancels its effect on the busy ones.
func RenewTransport(t *atomic.Pointer[http.Transport]) {
	t.Swap(t.Load().Clone()).CloseIdleConnections()
}
