package rpc

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

// inPipe is the peer.Peer.AuthInfo of a client behind a Pipe.
type inPipe struct{}

func (inPipe) AuthType() string { return "pipe" }

// Header fields in which a client behind a Pipe identifies the original client. Only the last value
// is used, since earlier ones may come from outside. The fields are ignored on other connections.
const (
	ForwardedFor         = "x-forwarded-for"           // addresses, separated by commas
	ForwardedCertificate = "forwarded-certificate-bin" // the common name, empty without a verified certificate
)

// FromPipe reports whether the client of a call is behind a Pipe.
func FromPipe(ctx context.Context) bool {
	from, ok := peer.FromContext(ctx)
	if ok {
		_, ok = from.AuthInfo.(inPipe)
	}
	return ok
}

// ClientHost returns the address of the client that made a call, without its port.
func ClientHost(ctx context.Context) string {
	from, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	if _, ok := from.AuthInfo.(inPipe); ok {
		hosts := LastHeader(ctx, ForwardedFor)
		return strings.TrimSpace(hosts[strings.LastIndexByte(hosts, ',')+1:])
	}
	host, _, err := net.SplitHostPort(from.Addr.String())
	if err != nil {
		return "" // Unix socket
	}
	return host
}

// CertificateName returns the common name in the verified certificate of the client that
// made a call, or "".
func CertificateName(ctx context.Context) string {
	from, ok := peer.FromContext(ctx)
	if !ok {
		return ""
	}
	switch by := from.AuthInfo.(type) {
	case inPipe:
		return LastHeader(ctx, ForwardedCertificate)
	case credentials.TLSInfo:
		if len(by.State.VerifiedChains) > 0 {
			return by.State.VerifiedChains[0][0].Subject.CommonName
		}
	}
	return ""
}
