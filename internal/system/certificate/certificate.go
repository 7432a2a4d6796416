// Package certificate issues certificates: self-signed ones, and those of a cluster that has its own CA. It decides
// neither when a member needs one nor which certificates a port accepts.
package certificate

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/readonce"
)

// newTemplate returns a certificate that is valid from now on for hosts, which are
// names or addresses.
func newTemplate(hosts []string, now time.Time, validity time.Duration) *x509.Certificate {
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"kvorum"}},
		NotBefore:             now.Add(-clockError),
		NotAfter:              now.Add(validity),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template
}

// clockError is how far the clock of the machine that issues a certificate may be ahead, so that
// the others accept it: a hardware clock may hold local time, or have drifted for months.
const clockError = 7 * 24 * time.Hour

// issue signs template for a new key, and returns the certificate and the key in PEM. If
// parent is nil, the certificate signs itself.
func issue(template, parent *x509.Certificate, signer crypto.Signer) (cert, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if parent == nil {
		parent, signer = template, private
	}
	if cert, err = sign(template, parent, &private.PublicKey, signer); err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return nil, nil, err
	}
	return cert, encode("PRIVATE KEY", der), nil
}

// sign returns a certificate with a random serial number for a public key, in PEM.
func sign(template, parent *x509.Certificate, public crypto.PublicKey, signer crypto.Signer) (cert []byte, err error) {
	if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)); err != nil {
		return nil, err
	}
	signed, err := x509.CreateCertificate(rand.Reader, template, parent, public, signer)
	if err != nil {
		return nil, err
	}
	return encode("CERTIFICATE", signed), nil
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// SelfSignedName is the file for the result of SelfSigned. It contains both the certificate and its key, so that they
// change together.
const SelfSignedName = "self-signed.pem"

// SelfSigned returns a certificate for hosts that no CA has signed, followed by its key, both in PEM.
func SelfSigned(hosts []string, now time.Time, validity time.Duration) ([]byte, error) {
	cert, key, err := issue(newTemplate(hosts, now, validity), nil, nil)
	return append(cert, key...), err
}

// Covers reports whether a certificate is valid for all hosts.
func Covers(cert *x509.Certificate, hosts []string) bool {
	for _, host := range hosts {
		if cert.VerifyHostname(host) != nil {
			return false
		}
	}
	return true
}

// WriteFile replaces a file atomically, so that a certificate and its key always match.
// Only the owner may read it.
func WriteFile(name string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(name, "", func(f *os.File) error { return durable.Bytes(data)(f) })
}

// read returns the first certificate in a file, and the private key if there is one.
func read(name string) (*x509.Certificate, crypto.Signer, []byte, error) {
	text, err := readonce.File(name)
	if err != nil {
		return nil, nil, nil, err
	}
	cert, key, err := parse(text)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("%s: %w", name, err)
	}
	return cert, key, text, nil
}

func parse(text []byte) (cert *x509.Certificate, key crypto.Signer, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		switch {
		case block.Type == "CERTIFICATE" && cert == nil:
			if cert, err = x509.ParseCertificate(block.Bytes); err != nil {
				return nil, nil, err
			}
		case block.Type == "PRIVATE KEY":
			private, err := x509.ParsePKCS8PrivateKey(block.Bytes)
			if err != nil {
				return nil, nil, err
			}
			key, _ = private.(crypto.Signer)
		}
	}
	if cert == nil {
		return nil, nil, errors.New("contains no certificate")
	}
	if key != nil && !samePublicKey(cert.PublicKey, key.Public()) {
		return nil, nil, errors.New("the key belongs to another certificate")
	}
	return cert, key, nil
}

func samePublicKey(a, b crypto.PublicKey) bool {
	left, errLeft := x509.MarshalPKIXPublicKey(a)
	right, errRight := x509.MarshalPKIXPublicKey(b)
	return errLeft == nil && errRight == nil && bytes.Equal(left, right)
}
