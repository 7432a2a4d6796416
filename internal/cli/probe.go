package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// ProbeTimeout bounds each step of a probe. It is short because the request has
// failed already.
const ProbeTimeout = time.Second

// TryAnother ends the hint for an endpoint that cannot be reached.
const TryAnother = " Use --endpoints to connect to another one."

// Probe connects to an endpoint like the client. It returns a hint if that
// fails, and whether the endpoint accepts connections. The timeout applies to
// each step.
func Probe(ctx context.Context, endpoint string, config *tls.Config, timeout time.Duration) (hint string, open bool) {
	network, address, secure := cluster.Target(endpoint)
	dialing, cancel := context.WithTimeout(ctx, timeout) // it also limits the lookup
	defer cancel()
	conn, err := resolve.NewDialer(ctx).Dial(dialing, resolve.Proxied, network, address, 0)
	if failure, ok := errors.AsType[*resolve.ProxyError](err); ok {
		return fmt.Sprintf("Cannot connect to %s: %v. To connect directly, add its host to NO_PROXY.", endpoint, failure), false
	}
	if misspelt := (*net.AddrError)(nil); errors.As(err, &misspelt) {
		return fmt.Sprintf("%s is not a valid endpoint: write HOST:PORT, http://HOST:PORT or https://HOST:PORT.", endpoint), false
	}
	if err != nil {
		return fmt.Sprintf("Cannot connect to %s: %v. Is the server running there?", endpoint, Reason(err)) + TryAnother, false
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return "", true
	}

	impliesTLS := config != nil && !strings.HasPrefix(endpoint, "http://") && network == "tcp"
	if secure || impliesTLS {
		return probeTLS(ctx, endpoint, address, conn, config)
	}
	// The client did not use TLS. A server that completes a handshake, or responds with a TLS alert, requires TLS.
	server := tls.Client(conn, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}) // nothing is sent
	if err := server.HandshakeContext(ctx); err == nil || isAlert(err) {
		return fmt.Sprintf("The server at %s requires TLS: use --endpoints=https://%s and --cacert FILE (also --cert and --key if it requires a client certificate).", endpoint, address), false
	}
	return "", true
}

func probeTLS(ctx context.Context, endpoint, address string, conn net.Conn, config *tls.Config) (string, bool) {
	if config == nil {
		config = &tls.Config{}
	}
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	if config.ServerName == "" {
		if host, _, err := net.SplitHostPort(address); err == nil {
			config.ServerName = host
		}
	}
	client := tls.Client(conn, config)
	err := client.HandshakeContext(ctx)
	if err == nil {
		// With TLS 1.3 the server rejects the client's certificate only after the
		// handshake. Otherwise it sends data or nothing.
		_, err = client.Read(make([]byte, 1))
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			err = nil
		}
	}
	var (
		plain     tls.RecordHeaderError
		authority x509.UnknownAuthorityError
		name      x509.HostnameError
		invalid   x509.CertificateInvalidError
	)
	hasCertificate := config != nil && (len(config.Certificates) > 0 || config.GetClientCertificate != nil)
	switch {
	case err == nil:
		return "", true
	case errors.As(err, &plain), errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		// An HTTP/2 server without TLS closes the connection: it expects a
		// preface.
		return fmt.Sprintf("The server at %s does not use TLS: use http://%s as the endpoint.", endpoint, address), false
	case errors.As(err, &authority) && config.RootCAs != nil:
		return fmt.Sprintf("The certificate of %s is not signed by a CA in --cacert. Either another CA signed it, or the server does not send its intermediate certificates: append them to its --cert-file.", endpoint), false
	case errors.As(err, &authority):
		return fmt.Sprintf("The certificate of %s is signed by an unknown CA: add --cacert FILE with the certificate of that CA. If the cluster issues its own certificates, it is tls/ca.crt in the data directory of each member.", endpoint), false
	case errors.As(err, &name):
		return fmt.Sprintf("The certificate of %s is not valid for that name (%v): use one of its names in --endpoints.", endpoint, name), false
	case errors.As(err, &invalid):
		return fmt.Sprintf("The certificate of %s is not valid: %v.", endpoint, invalid), false
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Sprintf("The TLS handshake with %s failed: %v. The server accepts connections but does not respond, "+
			"so it may be frozen or overloaded.", endpoint, err), false
	case isAlert(err) && hasCertificate:
		return fmt.Sprintf("The server at %s rejected the client certificate (%v). It may be revoked, expired or "+
			"from another CA: the server's log has the reason.", endpoint, Reason(err)), false
	case isAlert(err):
		return fmt.Sprintf("The server at %s rejected the TLS handshake (%v). It probably requires a client certificate: add --cert FILE --key FILE.", endpoint, Reason(err)), false
	}
	return fmt.Sprintf("The TLS handshake with %s failed: %v.", endpoint, err), false
}

// isAlert reports whether the server has responded with a TLS alert. The alert's type is not exported, but it is
// wrapped in a net.OpError with this Op.
func isAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// Reason returns the innermost error, such as "connection refused".
func Reason(err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}
