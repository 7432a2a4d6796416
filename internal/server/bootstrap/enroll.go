package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// A new member of a cluster that issues its own certificates first needs a copy of the cluster's CA. It gets one in
// exchange for a join token, and can then authenticate all further requests as a member.

// enrollLogInterval is the minimum time between two log messages about failed requests.
const enrollLogInterval = 10 * time.Second

// enrollRequest is the body of POST /authority.
type enrollRequest struct {
	Token string `json:"token"`
}

// EnrollOptions configures a request for the CA or for a witness certificate. The fields have no defaults.
type EnrollOptions struct {
	Dir    string   // directory for the CA and certificates
	Join   []string // addresses of members
	Token  string
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Logger *slog.Logger
}

// Enroll fetches the CA of a running cluster and stores it.
func Enroll(ctx context.Context, o EnrollOptions) (*certificate.Authority, error) {
	a, err := FetchAuthority(ctx, o)
	if err != nil {
		return nil, err
	}
	return certificate.StoreAuthority(o.Dir, a.Text())
}

// FetchAuthority fetches the CA of a running cluster.
func FetchAuthority(ctx context.Context, o EnrollOptions) (*certificate.Authority, error) {
	token, err := certificate.ParseJoinToken(o.Token)
	if err != nil {
		return nil, fmt.Errorf("--join-token: %w", err)
	}
	text, err := o.retry(ctx, func() ([]byte, error) {
		return o.post(ctx, tokenTLS(token), "/authority", enrollRequest{token.String()})
	})
	response := (*statusError)(nil)
	if errors.As(err, &response) && response.code == http.StatusNotFound && strings.HasPrefix(response.text, "404") {
		return nil, fmt.Errorf("join: no member responds at %s: use the peer port, which is 2380 by default, not the client port", strings.Join(o.Join, ","))
	}
	if err != nil {
		return nil, err
	}
	return certificate.ParseAuthority(o.Dir, text)
}

// rejection is a final response of a member.
type rejection struct{ response *statusError }

func (e rejection) Error() string { return "join: " + e.response.text }
func (e rejection) Unwrap() error { return e.response }

// retry repeats a request until a member accepts or rejects it, for at most reachTimeout.
func (o EnrollOptions) retry(ctx context.Context, request func() ([]byte, error)) ([]byte, error) {
	if len(o.Join) == 0 {
		return nil, errors.New("--join-token requires --join with the address of a member")
	}
	began, loggedAt := time.Now(), time.Time{}
	for {
		text, err := request()
		if err == nil {
			return text, nil
		}
		if response := (*statusError)(nil); errors.As(err, &response) && response.code != http.StatusServiceUnavailable {
			return nil, rejection{response}
		}
		if time.Since(began) > reachTimeout {
			return nil, fmt.Errorf("join: no member can be reached: check that one runs at an address of --join, and that it is the address of its peer port: %w", err)
		}
		if time.Since(loggedAt) > enrollLogInterval {
			loggedAt = time.Now()
			o.Logger.Warn("waiting for a member of the cluster", "reason", err)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(joinInterval):
		}
	}
}

// post asks all members in turn, until one accepts the request.
func (o EnrollOptions) post(ctx context.Context, config *tls.Config, path string, body any) (_ []byte, err error) {
	for _, address := range o.Join {
		one, cancel := context.WithTimeout(ctx, addTimeout)
		_, response, failed := exchange(one, dialTLS(o.Dial, config), address, http.MethodPost, path, body)
		cancel()
		if failed == nil {
			return response, nil
		}
		err = errors.Join(err, fmt.Errorf("ask %s: %w", address, failed))
	}
	return nil, cmp.Or(err, errors.New("no address of a member is known"))
}

// tokenTLS verifies members by the fingerprint in a token, in place of a known CA.
func tokenTLS(token certificate.JoinToken) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, VerifyConnection: token.VerifyMember}
}

// dialTLS returns a function that connects to HOST:PORT or to a URL with TLS, whatever its scheme.
func dialTLS(
	dial func(ctx context.Context, network, address string) (net.Conn, error), config *tls.Config,
) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if u, err := url.Parse(address); err == nil && u.Host != "" {
			address = u.Host
		}
		conn, err := dial(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return secured, nil
	}
}

// openCA reads this member's CA from disk, because a rotation may have replaced it.
func (o HandlerOptions) openCA() (*certificate.Authority, *statusError) {
	if o.CertificateDir == "" {
		return nil, &statusError{http.StatusNotFound,
			"this cluster does not issue its own certificates: omit --join-token"}
	}
	a, err := certificate.OpenAuthority(o.CertificateDir)
	if err != nil {
		return nil, &statusError{http.StatusServiceUnavailable,
			"this member does not have the key of the CA: ask a member with data"}
	}
	return a, nil
}

// checkToken verifies a join token, and records its use in the audit log.
func (o HandlerOptions) checkToken(r *http.Request, a *certificate.Authority, text string) error {
	began := time.Now()
	token, err := certificate.ParseJoinToken(text)
	if err == nil {
		err = a.Check(token, began)
	}
	o.Members.RecordJoinToken(began, r.RemoteAddr, err)
	return err
}

// enroll sends the CA to a new member that has a valid token.
func (o HandlerOptions) enroll(w http.ResponseWriter, r *http.Request) {
	a, rejected := o.openCA()
	if rejected != nil {
		http.Error(w, rejected.text, rejected.code)
		return
	}
	var request enrollRequest
	_ = json.NewDecoder(http.MaxBytesReader(w, r.Body, 64<<10)).Decode(&request) // checkToken rejects an empty token
	if err := o.checkToken(r, a, request.Token); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	o.Logger.Info("a new member received the CA of the cluster with a join token", "remote", r.RemoteAddr)
	w.Write(a.Text())
}

// checkCopied returns an error while a standby cannot tell whether authentication is enabled.
func (o HandlerOptions) checkCopied() error {
	if standby, ok := any(o.Members).(interface{ CheckCopied() error }); ok {
		return standby.CheckCopied()
	}
	return nil
}

// forMembers restricts a handler to members and joining servers, if the cluster issues its own certificates.
func (o HandlerOptions) forMembers(next http.HandlerFunc) http.HandlerFunc {
	if o.CertificateDir == "" {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
			if o.TrustLocal && netaddr.ListensOnLoopback(local) && !(r.Method == http.MethodPost && o.View().Users().Enabled()) {
				if err := o.checkCopied(); err != nil && r.Method == http.MethodPost {
					http.Error(w, err.Error()+": until then, a new member needs --join-token", http.StatusServiceUnavailable)
					return
				}
				next(w, r)
				return
			}
			http.Error(w, "the caller is not a member: get a token with join-token on a member, and start this one with --join-token", http.StatusForbidden)
			return
		}
		if id := certificate.MemberID(r.TLS.PeerCertificates[0]); o.View().Removed(state.MemberID(id)) {
			http.Error(w, fmt.Sprintf("member %x was removed from the cluster", id), http.StatusForbidden)
			return
		}
		next(w, r)
	}
}
