package listen

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Open connections outlast a change of the files, so a certificate that parses but that the other end rejects goes
// unnoticed until they close. The methods in this file find such mistakes at once. None of them reports an expiry: see
// FirstExpiry.

// CheckFiles returns the error with which Load would fail now.
func (c *Credentials) CheckFiles() error {
	c.Reload()
	return c.files.Rejection()
}

// CheckForPeers returns why members would reject the certificates, if they dial any one of the hosts. It does not
// check the chain or the allowed names, which depend on the files and the settings of those members.
func (c *Credentials) CheckForPeers(hosts []string) error {
	if c.selfSigned {
		return nil
	}
	m := c.now()
	if err := checkLeaf(m.cert, c.rules.CertFile, x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	if c.RequiresCertificate() {
		file := cmp.Or(c.rules.ClientCertFile, c.rules.CertFile)
		if err := checkLeaf(m.client, file, x509.ExtKeyUsageClientAuth); err != nil {
			return err
		}
	}
	if c.rules.ServerName != "" && len(hosts) > 0 {
		hosts = []string{c.rules.ServerName}
	}
	var err error
	for _, host := range hosts {
		if err = c.checkHost(m, host); err == nil {
			break
		}
	}
	return err
}

// CheckForClients returns why clients that dial these hosts would reject the certificate. Their CAs are unknown, so it
// reports only a chain that has become worse since Load.
func (c *Credentials) CheckForClients(hosts []string) error {
	if c.selfSigned {
		return nil
	}
	m, file := c.now(), c.rules.CertFile
	if err := checkLeaf(m.cert, file, x509.ExtKeyUsageServerAuth); err != nil {
		return err
	}
	for _, host := range hosts {
		if err := c.checkHost(m, host); err != nil {
			return err
		}
	}
	before := c.initial.cert
	switch {
	case slices.EqualFunc(before.Certificate, m.cert.Certificate, bytes.Equal), m.isAnchored(m.cert):
	case c.initial.isAnchored(before):
		return fmt.Errorf("%s lacks an intermediate CA, or has the unknown issuer %q", file, m.cert.Leaf.Issuer)
	case len(m.cert.Certificate) == 1 && hasIntermediate(before) && bytes.Equal(before.Leaf.RawIssuer, m.cert.Leaf.RawIssuer):
		return fmt.Errorf("%s no longer contains the intermediate CA %q", file, m.cert.Leaf.Issuer)
	}
	return nil
}

func (c *Credentials) checkHost(m *material, host string) error {
	if err := m.cert.Leaf.VerifyHostname(host); err != nil {
		return fmt.Errorf("%s: %w", c.rules.CertFile, err)
	}
	return nil
}

// checkLeaf returns an error if a certificate is not valid yet, or not for a usage.
func checkLeaf(pair tls.Certificate, file string, usage x509.ExtKeyUsage) error {
	leaf := pair.Leaf
	if leaf == nil {
		return errors.New("there is no certificate")
	}
	if time.Now().Before(leaf.NotBefore) {
		return fmt.Errorf("%s is not valid before %s", file, leaf.NotBefore.UTC().Format(time.RFC3339))
	}
	unrestricted := len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	if unrestricted || slices.Contains(leaf.ExtKeyUsage, usage) {
		return nil
	}
	name := "serverAuth"
	if usage == x509.ExtKeyUsageClientAuth {
		name = "clientAuth"
	}
	return fmt.Errorf("%s lacks the extended key usage %s", file, name)
}

// isAnchored reports whether a chain leads to a trusted CA, or to one of the system.
func (m *material) isAnchored(pair tls.Certificate) bool {
	chain, err := x509.ParseCertificates(slices.Concat(pair.Certificate...))
	if err != nil {
		return false
	}
	return slices.ContainsFunc([]*x509.CertPool{m.trusted, nil}, func(roots *x509.CertPool) bool {
		_, err := verify(chain, roots, x509.ExtKeyUsageAny)
		return !errors.As(err, new(x509.UnknownAuthorityError)) && !errors.As(err, new(x509.SystemRootsError))
	})
}

// hasIntermediate reports whether a certificate is followed by a CA that is not a root.
func hasIntermediate(pair tls.Certificate) bool {
	if len(pair.Certificate) < 2 {
		return false
	}
	issuer, err := x509.ParseCertificate(pair.Certificate[1])
	return err == nil && !bytes.Equal(issuer.RawIssuer, issuer.RawSubject)
}
