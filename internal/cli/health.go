package cli

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"net"
	"net/http"
	"strings"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// Health is a member's response to GET /health. It is zero if the server has sent anything else.
type Health struct {
	Health string // "true" or "false"
	Reason string
}

// HasQuorum reports whether the member has confirmed a read.
func (h Health) HasQuorum() bool { return h.Health == "true" }

// LacksQuorum reports whether the member has responded that it cannot confirm a read.
func (h Health) LacksQuorum() bool { return h.Health == "false" }

// Leaderless reports whether the member knows no leader.
func (h Health) Leaderless() bool { return h.Reason == "RAFT NO LEADER" }

// ReadHealth requests /health from one endpoint, without logging in. Alarms do not count, because a member with an
// alarm can still confirm reads and check passwords. With serializable, the member does not consult the others.
func ReadHealth(ctx context.Context, endpoint string, config *tls.Config, serializable bool) (h Health, _ error) {
	network, address, secure := cluster.Target(endpoint)
	url := "http://"
	if secure || (config != nil && !strings.HasPrefix(endpoint, "http://")) {
		url = "https://"
	}
	if network == "unix" {
		url += "localhost"
	} else {
		url += address
	}
	url += "/health?exclude=NOSPACE&exclude=CORRUPT"
	if serializable {
		url += "&serializable=true"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return h, err
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return resolve.NewDialer(ctx).Dial(ctx, resolve.DirectFirst, network, address, 0)
	}
	transport := resolve.NewTransport(dial, config)
	transport.DisableKeepAlives = true
	defer transport.CloseIdleConnections() // also ends a dial or handshake, which would outlast ctx
	response, err := transport.RoundTrip(request)
	if err != nil {
		return h, err
	}
	defer response.Body.Close()
	_ = json.NewDecoder(response.Body).Decode(&h) // h stays zero
	return h, nil
}
