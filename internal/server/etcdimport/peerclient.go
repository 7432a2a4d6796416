package etcdimport

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/kvorum/kvorum/internal/system/resolve"
)

// peerClient sends requests to the peer URL of one member, which runs etcd or kvorum.
type peerClient struct {
	transport *http.Transport
	host      string
	cluster   uint64
}

func newPeerClient(dial DialFunc, cluster uint64, address string) peerClient {
	c := peerClient{host: "member", cluster: cluster}
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		c.host = u.Host
	}
	c.transport = resolve.NewTransport(func(ctx context.Context, _, _ string) (net.Conn, error) {
		// The transport continues a dial after its request has timed out, and uses the connection for the next one.
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return dial(ctx, address)
	}, nil)
	return c
}

// dialTimeout leaves the resolver time to give up on two name servers.
const dialTimeout = 15 * time.Second

func (c peerClient) close() { c.transport.CloseIdleConnections() }

// get sends a request with a JSON body, as etcd's members do, or without one if body is nil.
func (c peerClient) get(ctx context.Context, path string, body any) (*http.Response, error) {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.host+path, &encoded)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", surveyAgent)
	request.Header.Set(clusterHeader, hex(c.cluster))
	return c.transport.RoundTrip(request)
}

// decodeRequest reads the body that get has sent. If that fails, it responds and returns false.
func decodeRequest(w http.ResponseWriter, r *http.Request, body any) bool {
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	}
	return err == nil
}
