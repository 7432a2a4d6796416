package listen

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/kvorum/kvorum/internal/system/pemfile"
)

// revoked holds revoked certificates by issuer and serial number, since different CAs may use equal numbers.
type revoked map[certificateID]bool

type certificateID struct{ issuer, serial string }

func idOf(cert *x509.Certificate) certificateID {
	return certificateID{string(cert.RawIssuer), string(cert.SerialNumber.Bytes())}
}

// check returns an error if every chain contains a revoked certificate.
func (r revoked) check(chains [][]*x509.Certificate) error {
	if len(r) == 0 {
		return nil
	}
	var bad *x509.Certificate
	for _, chain := range chains {
		bad = nil
		for _, cert := range chain {
			if r[idOf(cert)] {
				bad = cert
			}
		}
		if bad == nil {
			return nil
		}
	}
	if bad == nil {
		return nil
	}
	return fmt.Errorf("tls: certificate with serial number %X is revoked", bad.SerialNumber)
}

// readRevoked reads the revocation lists in a file. Each must be signed by one of the
// given CAs, so that write access to the file does not suffice to make a revoked
// certificate valid. An outdated list remains in force: refusing all certificates instead
// would stop the cluster.
func readRevoked(name string, f pemfile.File, authorities []*x509.Certificate, report func(error)) (revoked, error) {
	if f.Err != nil {
		return nil, fmt.Errorf("listen: %w", f.Err)
	}
	var lists [][]byte
	for block, rest := pem.Decode(f.Text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "X509 CRL" {
			lists = append(lists, block.Bytes)
		}
	}
	if len(lists) == 0 {
		return nil, fmt.Errorf("listen: %s: %w", name, cmp.Or(f.Damaged, errors.New("the file contains no revocation list")))
	}
	all := make(revoked)
	for _, der := range lists {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, fmt.Errorf("listen: %s: %w", name, err)
		}
		if err := signedByOne(list, authorities); err != nil {
			return nil, fmt.Errorf("listen: %s: %w", name, err)
		}
		for _, entry := range list.RevokedCertificateEntries {
			all[certificateID{string(list.RawIssuer), string(entry.SerialNumber.Bytes())}] = true
		}
		if !list.NextUpdate.IsZero() && time.Now().After(list.NextUpdate) {
			report(fmt.Errorf("listen: %s was due for renewal at %s; certificates revoked since then are still accepted",
				name, list.NextUpdate.Format(time.RFC3339)))
		}
	}
	return all, nil
}

func signedByOne(list *x509.RevocationList, authorities []*x509.Certificate) error {
	err := fmt.Errorf("issued by %v, which is not a trusted CA", list.Issuer)
	for _, a := range authorities {
		if !bytes.Equal(a.RawSubject, list.RawIssuer) {
			continue
		}
		if err = list.CheckSignatureFrom(a); err == nil {
			return nil
		}
	}
	return err
}
