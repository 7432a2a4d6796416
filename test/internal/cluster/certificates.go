package cluster

import (
	"crypto/x509"
	"net"
	"net/netip"

	"github.com/kvorum/kvorum/test/authority"
)

// certificates are the CA of a secure cluster. All accounts can read its files.
type certificates struct {
	c      *Cluster
	ca     *authority.Authority
	roots  *x509.CertPool
	caFile string
}

func newCertificates(c *Cluster) *certificates {
	ca, roots := authority.New(c.t, "ca"), x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.PEM)
	return &certificates{c: c, ca: ca, roots: roots, caFile: WriteFile(c.t, c.TempDir(), "ca.pem", string(ca.PEM))}
}

// issue returns the files of a server's certificate.
func (s *certificates) issue(addr string) (cert, key string) {
	ip := netip.MustParseAddrPort(addr).Addr().AsSlice()
	pair, dir := s.ca.Issue("server", func(c *x509.Certificate) { c.IPAddresses = []net.IP{ip} }), s.c.TempDir()
	return WriteFile(s.c.t, dir, "cert.pem", string(pair.Cert)), WriteFile(s.c.t, dir, "key.pem", string(pair.Key))
}
