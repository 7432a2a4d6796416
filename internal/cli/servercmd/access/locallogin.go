package access

import (
	"crypto/tls"
	"crypto/x509"
	"time"

	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/servercmd/local"
	"github.com/kvorum/kvorum/internal/system/certificate"
)

// LocalLogin implements cli.Hooks.LocalLogin. It issues a certificate for root with the CA in the member's data
// directory, whose reader can already read all keys and reset the password of root.
//
// A stored password would not do: members that have joined lack it, it becomes wrong when root's password changes, and
// whichever process listens at the endpoint would learn it. With a certificate, no secret is sent at all, and the
// server has to prove that it belongs to the same CA. It also works without a quorum.
func LocalLogin(endpoints []string) (secure []string, _ *tls.Config) {
	dataDir, secure := local.LoginMember(endpoints)
	if secure == nil {
		return nil, nil
	}
	a, err := certificate.OpenAuthority(certificate.Dir(dataDir))
	if err != nil {
		return nil, nil
	}
	return secure, tlsFor(a, rights.RootName)
}

// issuedValidity is long, because members warn of certificates that expire soon. The key never leaves this process.
const issuedValidity = 365 * 24 * time.Hour

// tlsFor returns a configuration that trusts only a CA and has a new certificate of it, or nil if none can be issued.
func tlsFor(a *certificate.Authority, user string) *tls.Config {
	cert, key, err := a.IssueClient(user, time.Now(), issuedValidity)
	if err != nil {
		return nil
	}
	own, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil
	}
	return &tls.Config{RootCAs: rootsOf(a), Certificates: []tls.Certificate{own}}
}

// rootsOf returns the CAs that members may have. During a rotation, some of them still have the former one.
func rootsOf(a *certificate.Authority) *x509.CertPool {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(a.Trusted())
	return roots
}
