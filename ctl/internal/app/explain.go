package app

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/ctl/internal/exit"
)

// Explain adds an exit code and, if there is a remedy, a hint to the error of a
// request.
func (a *App) Explain(ctx context.Context, cfg clientv3.Config, err error) *exit.Failure {
	f := &exit.Failure{Code: exit.Error, Err: err}
	s := status.Convert(err)
	own := strings.HasPrefix(s.Message(), "kvorum: ")
	if own {
		f.Err = errors.New(s.Message()) // without the words of gRPC, as the client library does with errors of etcd
	}
	if ctx.Err() != nil {
		f.Code = exit.Interrupted
		return f
	}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		f.Code = exit.Permission
		f.Hint = "Log in as another user with --user, or grant the permission to a role of this one."
		if cfg.Username != "" {
			f.Hint = fmt.Sprintf("User %q lacks the permission. Grant it, or log in as another user with --user.", cfg.Username)
		}
	case errors.Is(err, rpctypes.ErrUserEmpty):
		f.Code = exit.Permission
		f.Hint = "The server requires authentication: add --user NAME."
		if cfg.Username != "" {
			f.Hint = fmt.Sprintf("The password of user %q is empty, so the client did not log in.", cfg.Username)
		}
	case errors.Is(err, rpctypes.ErrAuthFailed):
		f.Code = exit.Permission
		f.Hint = fmt.Sprintf("Check the name and password of user %q.", cfg.Username)
	case errors.Is(err, rpctypes.ErrInvalidAuthToken), errors.Is(err, rpctypes.ErrAuthOldRevision):
		f.Code = exit.Permission
		f.Hint = "The token is invalid or has expired. Set another --auth-jwt-token, or log in with --user."
	case errors.Is(err, rpctypes.ErrRootUserNotExist):
		f.Hint = "Create it first: {{program}} user add root"
	case errors.Is(err, rpctypes.ErrUserNotFound):
		f.Hint = UserNotFoundHint
	case errors.Is(err, rpctypes.ErrRoleNotFound):
		f.Hint = "To list the roles that exist: {{program}} role list"
	case errors.Is(err, rpctypes.ErrPermissionNotGranted):
		f.Hint = "A permission can only be revoked for exactly the keys for which it was granted. To list them: {{program}} role get NAME"
	case errors.Is(err, rpctypes.ErrInvalidAuthMgmt):
		f.Hint = "While authentication is enabled, the user root and its role root cannot be removed. The end of a range must be greater than its key."
	case errors.Is(err, rpctypes.ErrNoSpace):
		f.Hint = prefixQuotaHint
		if a.hasSpaceAlarm(ctx, cfg) {
			f.Hint = noSpaceHint
		}
	case errors.Is(err, rpctypes.ErrCompacted):
		f.Hint = "That revision was deleted by a compaction. Use a later one; older data is only in backups.\n" +
			"To resume a watch without missing changes, read the keys again, and watch from the revision after that read."
	case errors.Is(err, rpctypes.ErrTooManyOps):
		f.Hint = "Split the transaction, or restart the servers with a larger --max-txn-ops."
	case errors.Is(err, rpctypes.ErrRequestTooLarge):
		f.Hint = "Store smaller values, or restart the servers with a larger --max-request-bytes."
	case errors.Is(err, rpctypes.ErrNoLeader), errors.Is(err, rpctypes.ErrTimeout):
		f.Hint = "The cluster has no quorum. To find the members that are down: {{program}} endpoint status --cluster -w table"
	case errors.Is(err, rpctypes.ErrUnhealthy):
		f.Hint = unhealthyHint
	case status.Code(err) == codes.Unimplemented && strings.Contains(err.Error(), "unexpected HTTP status code"):
		f.Hint = "This is not a client port. Members serve clients on port 2379 by default, and other members on port 2380."
	case errors.Is(err, rpctypes.ErrCorrupt):
		f.Hint = "If another cluster took over from this one with \"follow promote\", write there. Otherwise the members have different data: {{program}} alarm list"
	case own && s.Code() == codes.PermissionDenied:
		f.Code = exit.Permission
	case own && s.Code() == codes.Unavailable: // a server has responded, with the reason
	case NoResponse(err):
		return a.ExplainNoResponse(ctx, cfg, f)
	}
	return f
}

const UserNotFoundHint = "To list the users that exist: {{program}} user list"

const unhealthyHint = `Members can be changed only while enough of them are connected, and for at least five seconds. To see which one is down: kvorum doctor
Start it. If it is permanently lost, remove it before you add another one: {{program}} member remove NAME`

const noSpaceHint = `The store accepts only reads and deletes: it has reached its quota, or disks are almost full. To see which: kvorum doctor
For a disk, delete other files on it, or enlarge it. For the quota, or if there are no other files:
  {{program}} del KEY              # delete what is not needed
  rev=$({{program}} get x -w fields | sed -n 's/"Revision" : //p')
  {{program}} compaction "$rev"    # delete old versions
Writes are accepted again within seconds. If the quota was reached, a larger --quota-backend-bytes on all servers helps, too.
An alarm that was raised manually, or with --autopilot=false, stays until: {{program}} alarm disarm`

const prefixQuotaHint = `The write exceeds a quota, probably that of its prefix. To see the usage: kvorum quota list
Delete keys below the prefix, or have its quota raised. History counts toward its bytes until it is compacted.
If no prefix is near its quota, the store or a disk is full: kvorum doctor`

// hasSpaceAlarm reports whether a server confirms a NOSPACE alarm. The quota of a prefix causes the same error, but no
// alarm.
func (a *App) hasSpaceAlarm(ctx context.Context, cfg clientv3.Config) bool {
	if len(cfg.Endpoints) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	_, body, err := a.SendHTTP(ctx, cfg, HTTPRequest{Method: http.MethodGet, Path: "/health"})
	return err == nil && strings.Contains(string(body), "NOSPACE")
}

// NoResponse reports whether a request failed without a response from a server.
func NoResponse(err error) bool {
	if errors.Is(err, errRefused) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, clientv3.ErrNoAvailableEndpoints) {
		return true
	}
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Unavailable
}

// ExplainNoResponse probes each endpoint to find out why none has answered.
func (a *App) ExplainNoResponse(ctx context.Context, cfg clientv3.Config, f *exit.Failure) *exit.Failure {
	var hints []string
	reached := false
	for _, endpoint := range cfg.Endpoints {
		hint, open := Probe(ctx, endpoint, cfg.TLS, ProbeTimeout)
		if hint == "" {
			hint = a.silenceHint(endpoint, cfg.Username != "")
		}
		reached = reached || open
		hints = append(hints, hint)
	}
	if !reached {
		f.Code = exit.BadConnection
	}
	f.Hint = strings.Join(hints, "\n")
	return f
}

// silenceHint explains an endpoint that accepts connections but has not responded. With a login, it is unknown which
// timeout has expired.
func (a *App) silenceHint(endpoint string, logsIn bool) string {
	if logsIn {
		return fmt.Sprintf("%s accepts connections but did not respond in time. Logging in with a password requires a quorum; "+
			"a client certificate (kvorum cert client USER) does not. If the server is only slow, raise --dial-timeout (%v) "+
			"and --command-timeout (%v).", endpoint, a.DialTimeout, a.CommandTimeout)
	}
	return fmt.Sprintf("%s accepts connections but did not respond within %v. It may be overloaded or without a leader: "+
		"try {{program}} endpoint status, or a longer --command-timeout.", endpoint, a.CommandTimeout)
}

// ProbeTimeout bounds each step of a probe. It is short because the request has
// failed already.
const ProbeTimeout = time.Second

const TryAnother = " Use --endpoints to connect to another one."

// Probe connects to an endpoint like the client. It returns a hint if that
// fails, and whether the endpoint accepts connections. The timeout applies to
// each step.
func Probe(ctx context.Context, endpoint string, config *tls.Config, timeout time.Duration) (hint string, open bool) {
	network, address, secure := Target(endpoint)
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(ctx, network, address)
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

	if secure || config != nil && !strings.HasPrefix(endpoint, "http://") && network == "tcp" {
		return probeTLS(ctx, endpoint, address, conn, config)
	}
	// The client did not use TLS. A server that completes a handshake, or
	// answers it with a TLS alert, requires TLS.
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
	switch {
	case err == nil:
		return "", true
	case errors.As(err, &plain), errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		// An HTTP/2 server without TLS closes the connection: it expects a
		// preface.
		return fmt.Sprintf("The server at %s does not use TLS: use http://%s without --cacert, --cert and --key.", endpoint, address), false
	case errors.As(err, &authority) && config.RootCAs != nil:
		return fmt.Sprintf("The certificate of %s is not signed by a CA in --cacert. Either another CA signed it, or the server does not send its intermediate certificates: append them to its --cert-file.", endpoint), false
	case errors.As(err, &authority):
		return fmt.Sprintf("The certificate of %s is signed by an unknown CA: add --cacert FILE with the certificate of that CA. If the cluster issues its own certificates, it is tls/ca.crt in the data directory of each member.", endpoint), false
	case errors.As(err, &name):
		return fmt.Sprintf("The certificate of %s is not valid for that name (%v): use one of its names in --endpoints.", endpoint, name), false
	case errors.As(err, &invalid):
		return fmt.Sprintf("The certificate of %s is not valid: %v.", endpoint, invalid), false
	case isAlert(err) && config != nil && (len(config.Certificates) > 0 || config.GetClientCertificate != nil):
		return fmt.Sprintf("The server at %s rejected the client certificate (%v). It may be revoked, expired or "+
			"from another CA: the server's log has the reason.", endpoint, Reason(err)), false
	case isAlert(err):
		return fmt.Sprintf("The server at %s rejected the TLS handshake (%v). It probably requires a client certificate: add --cert FILE --key FILE.", endpoint, Reason(err)), false
	}
	return fmt.Sprintf("The TLS handshake with %s failed: %v.", endpoint, err), false
}

// isAlert reports whether the server has answered with a TLS alert. Its type is
// not exported, but it is wrapped in a net.OpError with this Op.
func isAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// Target returns the network and address to dial for an endpoint, and whether its
// scheme requires TLS.
func Target(endpoint string) (network, address string, secure bool) {
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" && u.Path == "" {
		return "tcp", endpoint, false
	}
	switch u.Scheme {
	case "unix", "unixs":
		return "unix", u.Host + u.Path, u.Scheme == "unixs"
	case "http", "https":
		return "tcp", u.Host, u.Scheme == "https"
	}
	return "tcp", endpoint, false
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

// ReasonOf returns the error of a refused watch as other requests return it. The server
// sends it as text.
func ReasonOf(refused error) error {
	if refused == nil {
		return nil
	}
	code, reason, _ := strings.Cut(refused.Error(), " desc = ")
	if known := rpctypes.Error(errors.New(reason)); errors.As(known, new(rpctypes.EtcdError)) {
		return known
	}
	if strings.HasSuffix(code, codes.PermissionDenied.String()) {
		return status.Error(codes.PermissionDenied, reason)
	}
	return refused
}
