package resolve

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"time"
)

// nextAddressDelay is how long an address of a host may be silent before the next one is tried too (RFC 8305).
const nextAddressDelay = 250 * time.Millisecond

// Dial is net.Dialer.DialContext with the lookups of this package.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return DialTimeout(ctx, network, address, 0)
}

// DialTimeout is Dial with a timeout for each address of the host, which starts after the lookup. 0 means none.
func DialTimeout(ctx context.Context, network, address string, timeout time.Duration) (net.Conn, error) {
	return new(Dialer).dialHost(ctx, network, address, timeout)
}

// An attempt connects to one address, or by one route.
type attempt func(context.Context) (net.Conn, error)

// dialAny returns the first connection of one of the attempts, or else the first error.
func dialAny(ctx context.Context, attempts []attempt) (conn net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	for pending := 0; pending > 0 || len(attempts) > 0; {
		var next <-chan time.Time
		if len(attempts) > 0 {
			dial := attempts[0]
			attempts, pending, next = attempts[1:], pending+1, time.After(nextAddressDelay)
			go func() {
				conn, err := dial(ctx)
				results <- result{conn, err}
			}()
		}
		select {
		case <-next:
		case r := <-results:
			pending--
			switch {
			case r.err != nil:
				err = cmp.Or(err, r.err)
			case conn != nil:
				r.conn.Close()
			default:
				conn, attempts = r.conn, nil
				cancel()
			}
		}
	}
	if conn == nil {
		return nil, cmp.Or[error](err, &net.AddrError{Err: "the host has no address"})
	}
	return conn, nil
}

// DialTLS is tls.Dialer.DialContext with the lookups of this package.
func DialTLS(ctx context.Context, network, address string, config *tls.Config) (net.Conn, error) {
	raw, err := Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return Handshake(ctx, raw, address, config)
}

// Handshake secures a connection to an address with TLS. It closes the connection if that fails.
func Handshake(ctx context.Context, raw net.Conn, address string, config *tls.Config) (net.Conn, error) {
	if config.ServerName == "" {
		host, _, _ := net.SplitHostPort(address) // the name of a Unix socket may have no port
		config = config.Clone()
		config.ServerName = cmp.Or(host, address)
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}
