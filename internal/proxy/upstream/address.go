package upstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/resolve"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// addresses normalizes endpoints and removes duplicates. Endpoints without a
// scheme use TLS if secure is set.
func addresses(endpoints []string, secure bool) (all []string, err error) {
	for _, endpoint := range endpoints {
		endpoint = strings.TrimSpace(endpoint)
		switch {
		case strings.HasPrefix(endpoint, "unix:"), strings.HasPrefix(endpoint, "unixs:"), strings.Contains(endpoint, "://"):
		case secure:
			endpoint = "https://" + endpoint
		default:
			endpoint = "http://" + endpoint
		}
		u, err := url.Parse(endpoint)
		if err == nil && u.Opaque != "" { // unix:name
			u = &url.URL{Scheme: u.Scheme, Host: u.Opaque}
		}
		if err == nil {
			_, _, _, err = listen.Address(*u)
		}
		if err == nil && u.Host == "" && u.Path == "" {
			err = errors.New("the host is missing")
		}
		if err == nil && strings.HasPrefix(u.Scheme, "http") && u.Port() == "" {
			err = errors.New("the port is missing; the default client port is 2379")
		}
		if strings.HasPrefix(endpoint, "http") && strings.Contains(endpoint, "@") {
			return nil, errors.New("an endpoint must not contain a user: clients of the proxy authenticate themselves")
		}
		if err != nil {
			return nil, fmt.Errorf("endpoint %q: %w", endpoint, err)
		}
		address := u.Scheme + "://" + u.Host
		if strings.HasPrefix(u.Scheme, "unix") {
			address += u.Path
		}
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	return all, nil
}

// connect connects to an address. If that requires TLS, it negotiates an ALPN protocol.
func (u *Upstream) connect(ctx context.Context, address, protocol string) (net.Conn, error) {
	parsed, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	network, name, secure, err := listen.Address(*parsed)
	if err != nil {
		return nil, err
	}
	if secure && u.options.TLS == nil {
		return nil, fmt.Errorf("%s requires TLS: set --cacert", address)
	}
	conn, err := u.options.Dialer.Dial(ctx, resolve.Direct, network, name, 0)
	if err != nil || !secure {
		return conn, err
	}
	config := u.options.TLS()
	config.NextProtos = []string{protocol}
	return resolve.Handshake(ctx, conn, name, config)
}
