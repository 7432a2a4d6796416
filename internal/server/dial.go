package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/transport/listen"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// A DialFunc connects as net.Dialer.DialContext does.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// A dialer connects to a URL, under TLS if its scheme says so.
type dialer func(ctx context.Context, address string) (net.Conn, error)

func newDialer(dial DialFunc, credentials *listen.Credentials) dialer {
	return func(ctx context.Context, address string) (net.Conn, error) {
		u, err := url.Parse(address)
		if err != nil {
			return nil, err
		}
		network, name, secure, err := listen.Address(*u)
		if err != nil {
			return nil, err
		}
		if secure && credentials == nil {
			return nil, fmt.Errorf("%s requires TLS, but this member has no certificate for its peers: set --peer-cert-file and --peer-key-file, or --peer-auto-tls", address)
		}
		conn, err := dial(ctx, network, name)
		if err != nil {
			return nil, err
		}
		if conn = socket.New(conn); !secure {
			return conn, nil
		}
		rules := credentials.Client()
		if rules.ServerName == "" {
			rules.ServerName = u.Hostname()
		}
		if conn, err = encrypt(ctx, conn, rules); err != nil {
			return nil, err
		}
		if err := credentials.Track(conn.(*tls.Conn)); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return conn, nil
	}
}

func encrypt(ctx context.Context, conn net.Conn, rules *tls.Config) (net.Conn, error) {
	secured := tls.Client(conn, rules)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secured, nil
}

// newPeerDialer returns a dialer for peer URLs. It refuses clear text if this member's own peer port does, because
// without TLS the other side cannot prove that it is a member. Loopback addresses are exempt if the cluster issues its
// own certificates.
func newPeerDialer(s *config.Server, l *listeners) dialer {
	dial := newDialer(l.dial, l.peerCredentials)
	return func(ctx context.Context, address string) (net.Conn, error) {
		clear, local := strings.HasPrefix(address, "http:"), netaddr.OnlyLoopback(address)
		switch {
		case clear && peersUseTLS(s) && !(s.PeerTLS.Cluster && local):
			return nil, fmt.Errorf("%s does not use TLS, but --listen-peer-urls of this member accepts TLS only: give the other member an https address (member update)", address)
		case !clear && local && l.peerCredentials == nil:
			return listen.Dial(ctx, address, func(ctx context.Context, network, name string) (net.Conn, error) {
				conn, err := l.dial(ctx, network, name)
				if err != nil {
					return nil, err
				}
				return encrypt(ctx, conn, &tls.Config{InsecureSkipVerify: true})
			})
		}
		return dial(ctx, address)
	}
}

// peersUseTLS reports whether this member's peer port accepts TLS only, at least from other
// machines. While a cluster changes to TLS, its members listen on both.
func peersUseTLS(s *config.Server) bool {
	return !slices.ContainsFunc(s.ListenPeerURLs, func(u url.URL) bool {
		return isClear(u) && !(s.PeerTLS.Cluster && netaddr.OnlyLoopback(u.String()))
	})
}

// trustsLocal reports whether members on the same machine need no certificate of the cluster,
// because the peer port accepts clear text there.
func trustsLocal(s *config.Server) bool {
	return s.PeerTLS.Cluster && slices.ContainsFunc(s.ListenPeerURLs, func(u url.URL) bool { return isClear(u) && netaddr.OnlyLoopback(u.String()) })
}

func isClear(u url.URL) bool { return u.Scheme != "https" && u.Scheme != "unixs" }
