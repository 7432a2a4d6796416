package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
)

// issueCertificate writes the server's first certificate to files that all accounts can read.
func (s *Server) issueCertificate() {
	dir := s.c.TempDir()
	s.cert, s.key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	s.RenewCertificate()
}

// RenewCertificate writes a new certificate and key to the server's files. It requires Options.Secure.
func (s *Server) RenewCertificate() {
	s.c.t.Helper()
	ip := netip.MustParseAddrPort(s.Addr).Addr().AsSlice()
	pair := s.c.CA.Issue("server", func(leaf *x509.Certificate) { leaf.IPAddresses = []net.IP{ip} })
	Must(s.c.t, errors.Join(os.WriteFile(s.cert, pair.Cert, 0o644), os.WriteFile(s.key, pair.Key, 0o644)))
}

// TLS returns the configuration of a client, or nil without Options.Secure.
func (c *Cluster) TLS() *tls.Config {
	if c.CA == nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.CA.PEM)
	return &tls.Config{RootCAs: roots}
}

// url returns the URL under which clients reach an address.
func (c *Cluster) url(addr string) string {
	if c.CA != nil {
		return "https://" + addr
	}
	return "http://" + addr
}
