package server

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/transport/listen"
)

// checkClient returns an error if the client ports must reject a verified certificate.
func (l *listeners) checkClient(cert *x509.Certificate) error {
	var revoked certificate.Revoked
	if known := l.revoked.Load(); known != nil {
		revoked = *known
	}
	return revoked.CheckClient(cert)
}

// applyRevocations rejects the certificates that a view lists as revoked, and closes their connections. The apply
// loop calls it, so a revocation is in force on a member before any later entry is.
func (l *listeners) applyRevocations(view *state.View) {
	var revoked certificate.Revoked
	for name := range view.AdminRecords(certificate.RevocationKind) {
		revoked = append(revoked, name)
	}
	if before := l.revoked.Swap(&revoked); l.credentials != nil && (before == nil || !slices.Equal(*before, revoked)) {
		l.credentials.CloseRevoked()
	}
}

// allCredentials returns the credentials of the ports that use TLS.
func (l *listeners) allCredentials() []*listen.Credentials {
	all := []*listen.Credentials{l.credentials, l.peerCredentials}
	return slices.DeleteFunc(all, func(c *listen.Credentials) bool { return c == nil })
}

// certificatesInterval is the time between two checks of the certificate files.
const certificatesInterval = 2 * time.Second

// maintainCertificates keeps the certificate files current and applies changes to open connections, until ctx ends.
func (s *Server) maintainCertificates(ctx context.Context) {
	ticker := time.NewTicker(certificatesInterval)
	defer ticker.Stop()
	logged := ""
	for all := s.listeners.allCredentials(); len(all) > 0; {
		var err error
		if s.Settings.PeerTLS.Cluster && s.Settings.Witness {
			err = s.renewWitness(ctx)
		} else if s.Settings.PeerTLS.Cluster && s.Settings.AuthorityFile != "" {
			err = s.listeners.issuer.followFile(s.Settings.AuthorityFile, s.log)
		}
		if err != nil && err.Error() != logged && ctx.Err() == nil {
			logged = err.Error()
			s.log.Warn("cannot update the certificates of the cluster", "error", err)
		}
		for _, c := range all {
			c.Refresh()
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
