package listen

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"
)

// Expiry is the end of validity of a certificate. The zero value stands for none.
type Expiry struct {
	Time time.Time
	File string // the file that contains the certificate
	CA   bool   // it is a root or intermediate CA
}

// Earlier returns the earlier of two expiries.
func (e Expiry) Earlier(other Expiry) Expiry {
	if e.Time.IsZero() || (!other.Time.IsZero() && other.Time.Before(e.Time)) {
		return other
	}
	return e
}

// FirstExpiry returns when handshakes begin to fail because a certificate expires: the server or client
// certificate, a CA in the chain of either, or the last of the trusted CAs.
func (c *Credentials) FirstExpiry() Expiry { return c.now().first }

// issuer is a CA certificate with its file.
type issuer struct {
	cert *x509.Certificate
	file string
}

// firstExpiry computes the result of FirstExpiry. Among the trusted CAs outside this server's own chains, only the last
// to expire counts, because CA bundles often keep retired CAs.
func (c *Credentials) firstExpiry(m *material, trusted []*x509.Certificate) (first Expiry) {
	var roots []issuer
	for _, cert := range trusted {
		roots = append(roots, issuer{cert, c.rules.TrustedCAFile})
		if cert.NotAfter.After(first.Time) {
			first = Expiry{cert.NotAfter, c.rules.TrustedCAFile, true}
		}
	}
	first = pairExpiry(m.cert, c.rules.CertFile, roots).Earlier(first)
	if c.rules.ClientCertFile != "" {
		first = pairExpiry(m.client, c.rules.ClientCertFile, roots).Earlier(first)
	}
	return first
}

func pairExpiry(pair tls.Certificate, file string, roots []issuer) Expiry {
	if pair.Leaf == nil {
		return Expiry{}
	}
	issuers := slices.Clone(roots)
	for _, der := range pair.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			issuers = append(issuers, issuer{cert, file})
		}
	}
	budget := signatureChecksMax
	return Expiry{pair.Leaf.NotAfter, file, false}.Earlier(chainExpiry(pair.Leaf, issuers, &budget))
}

// signatureChecksMax bounds the search among CAs that have signed each other.
const signatureChecksMax = 100

// chainExpiry returns the end of the longest-lived chain of issuers above a certificate. There are several if a CA
// was renewed or cross-signed.
func chainExpiry(cert *x509.Certificate, issuers []issuer, budget *int) (last Expiry) {
	if bytes.Equal(cert.RawIssuer, cert.RawSubject) && cert.CheckSignatureFrom(cert) == nil {
		return Expiry{} // a root
	}
	for i, parent := range issuers {
		if *budget == 0 || !bytes.Equal(cert.RawIssuer, parent.cert.RawSubject) {
			continue
		}
		if *budget--; cert.CheckSignatureFrom(parent.cert) != nil {
			continue
		}
		above := chainExpiry(parent.cert, slices.Delete(slices.Clone(issuers), i, i+1), budget)
		if end := (Expiry{parent.cert.NotAfter, parent.file, true}).Earlier(above); end.Time.After(last.Time) {
			last = end
		}
	}
	return last
}
