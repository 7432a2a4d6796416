package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/netip"
)

// issue returns the files of a server's certificate, which all accounts can read.
func (c *Cluster) issue(addr string) (cert, key string) {
	ip := netip.MustParseAddrPort(addr).Addr().AsSlice()
	pair, dir := c.CA.Issue("server", func(leaf *x509.Certificate) { leaf.IPAddresses = []net.IP{ip} }), c.TempDir()
	return WriteFile(c.t, dir, "cert.pem", string(pair.Cert)), WriteFile(c.t, dir, "key.pem", string(pair.Key))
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
