package server

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/certificate"
	"github.com/kvorum/kvorum/listen"
	"github.com/kvorum/kvorum/state"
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

// allCredentials returns those of the ports that use TLS.
func (l *listeners) allCredentials() []*listen.Credentials {
	all := []*listen.Credentials{l.credentials, l.peerCredentials}
	return slices.DeleteFunc(all, func(c *listen.Credentials) bool { return c == nil })
}

// certificatesInterval is the time between two checks of the certificate files.
const certificatesInterval = 2 * time.Second

// maintainCertificates applies changes of the certificate files to open connections, until ctx ends.
func (s *Server) maintainCertificates(ctx context.Context) {
	ticker := time.NewTicker(certificatesInterval)
	defer ticker.Stop()
	for all := s.listeners.allCredentials(); len(all) > 0; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		for _, c := range all {
			c.Refresh()
		}
	}
}
