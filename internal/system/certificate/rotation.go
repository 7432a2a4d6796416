package certificate

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/pemfile"
)

// A rotation replaces the CA. The former CA signs the key of its successor, and every certificate of the successor
// is presented together with that cross certificate. So a member or client that knows only the former CA accepts new
// certificates, and members can switch in any order. A member trusts both CAs until the rotation is finished.
//
// authority.pem contains the CA, its key, the cross certificate and, until the rotation is finished, the former CA.

// readRotation finds the cross certificate and the former CA in the text.
func (a *Authority) readRotation() {
	all, _ := pemfile.Certificates(a.text) // parse has accepted the text
	for _, cert := range all {
		if samePublicKey(cert.PublicKey, a.cert.PublicKey) && !bytes.Equal(cert.RawIssuer, a.cert.RawIssuer) {
			a.cross = cert
		}
	}
	for _, cert := range all {
		if a.cross != nil && a.cross.CheckSignatureFrom(cert) == nil {
			a.former = cert
		}
	}
}

// Rotated reports whether this CA has replaced another one.
func (a *Authority) Rotated() bool { return a.cross != nil }

// Rotating reports whether the former CA is still trusted.
func (a *Authority) Rotating() bool { return a.former != nil }

// Trusted returns the certificates of this CA and, during a rotation, of the former one, in PEM.
func (a *Authority) Trusted() []byte { return encodeCertificates(a.cert, a.former) }

func encodeCertificates(all ...*x509.Certificate) (text []byte) {
	for _, cert := range all {
		if cert != nil {
			text = append(text, encode("CERTIFICATE", cert.Raw)...)
		}
	}
	return text
}

// Signed reports whether this CA, and not the former one, has signed a certificate.
func (a *Authority) Signed(cert *x509.Certificate) bool {
	return cert.CheckSignatureFrom(a.cert) == nil
}

// Same reports whether a and other have the same CA certificate.
func (a *Authority) Same(other *Authority) bool { return a.cert.Equal(other.cert) }

// Succeeds reports whether this CA is the direct successor of another one.
func (a *Authority) Succeeds(other *Authority) bool { return a.cross != nil && other.Signed(a.cross) }

// Successor returns a new CA that this one has signed. It is not stored.
func (a *Authority) Successor(now time.Time) (*Authority, error) {
	template := caTemplate(now)
	template.Subject.CommonName += " " + rand.Text()[:8] // some clients find issuers by name alone
	cert, key, err := issue(template, nil, nil)
	if err != nil {
		return nil, err
	}
	next, err := ParseAuthority(a.dir, slices.Concat(cert, key))
	if err != nil {
		return nil, err
	}
	template.SubjectKeyId = next.cert.SubjectKeyId
	cross, err := sign(template, a.cert, next.cert.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	if a.cert.MaxPathLenZero {
		return nil, errors.New("the CA may not sign another CA (path length 0), so it cannot be rotated")
	}
	return ParseAuthority(a.dir, slices.Concat(cert, key, cross))
}

// Rotate stores a successor in place of this CA, and keeps trusting this one.
func (a *Authority) Rotate(next *Authority) (*Authority, error) {
	former := a.cert
	if a.former != nil && next.cross != nil && next.cross.CheckSignatureFrom(a.former) == nil {
		former = a.former // two rotations were begun at once, and the other one is to continue
	} else if a.former != nil {
		return nil, errors.New("the last rotation is not finished: run 'kvorum cert rotate --finish' first")
	} else if !next.Succeeds(a) {
		return nil, errors.New("the new CA is not a successor of the CA of this member")
	}
	return StoreAuthority(a.dir, slices.Concat(next.withoutFormer(), encodeCertificates(former)))
}

func (a *Authority) withoutFormer() []byte {
	return slices.Concat(a.Certificate(), encode("PRIVATE KEY", a.secret), encodeCertificates(a.cross))
}

// FinishRotation stops trusting the former CA in the directory of a member or witness.
func FinishRotation(dir string) error {
	if w, err := OpenWitness(dir); err == nil {
		return WriteFile(ClientFile(dir), encodeCertificates(w.ca))
	}
	a, err := OpenAuthority(dir)
	if err == nil && a.Rotating() {
		_, err = StoreAuthority(dir, a.withoutFormer())
	}
	return err
}

// SignedByCurrent reports whether the CA of the member or witness in dir has signed a certificate. The former CA
// does not count.
func SignedByCurrent(dir string, cert *x509.Certificate) bool {
	if w, err := OpenWitness(dir); err == nil {
		return cert.CheckSignatureFrom(w.ca) == nil
	}
	a, err := OpenAuthority(dir)
	return err == nil && a.Signed(cert)
}

// SignedByFormer reports whether the CA that is being replaced has signed a certificate.
func (a *Authority) SignedByFormer(cert *x509.Certificate) bool {
	return a.former != nil && cert.CheckSignatureFrom(a.former) == nil
}

// IssueMember returns a short-lived certificate of no particular member, followed by its key and chain, in PEM.
func (a *Authority) IssueMember(now time.Time) ([]byte, error) {
	cert, key, err := issue(newTemplate([]string{MemberName}, now, time.Hour), a.cert, a.key)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	return slices.Concat(cert, key, a.chain()), nil
}

// chain follows the certificate of a member. A new member finds the CA in it, and compares its fingerprint.
func (a *Authority) chain() []byte { return encodeCertificates(a.cross, a.cert) }

// HasCurrent reports whether the CA in dir has signed the certificate of the member there.
func HasCurrent(dir string) bool {
	cert, _, _, err := read(MemberFile(dir))
	return err == nil && SignedByCurrent(dir, cert)
}
