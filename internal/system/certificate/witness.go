package certificate

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/pemfile"
)

// A witness does not have the key of the CA. Its directory contains only member.pem, whose certificate a member has
// signed, and ca.crt. The certificate is valid on peer ports only, and only while the witness is in the cluster.

const (
	witnessUnit = "witness" // the organizational unit that marks the certificate

	// A witness cannot sign a certificate after a long downtime, so its certificate lasts longer than a member's.
	witnessValidity = 365 * 24 * time.Hour
	witnessRenewal  = 30 * 24 * time.Hour

	joiningValidity = time.Hour // short, since a certificate without an ID cannot be rejected after a removal
)

// IsWitness reports whether a certificate is that of a witness.
func IsWitness(cert *x509.Certificate) bool {
	return slices.Contains(cert.Subject.OrganizationalUnit, witnessUnit) && slices.Contains(cert.DNSNames, MemberName)
}

// WitnessGrant is what a member gives to a witness, in PEM.
type WitnessGrant struct {
	Chain   string `json:"chain"`   // the certificate and its issuers
	Trusted string `json:"trusted"` // as Authority.Trusted returns it
}

// GrantWitness signs the public key of a witness, which is in PKIX form.
func (a *Authority) GrantWitness(m Member, publicKey []byte, now time.Time) (WitnessGrant, error) {
	public, err := x509.ParsePKIXPublicKey(publicKey)
	if err != nil {
		return WitnessGrant{}, err
	}
	validity := witnessValidity
	if m.ID == 0 {
		validity = joiningValidity
	}
	template := newTemplate(append([]string{MemberName}, m.Hosts...), now, validity)
	template.Subject.OrganizationalUnit, template.URIs = []string{witnessUnit}, m.uris()
	cert, err := sign(template, a.cert, public, a.key)
	return WitnessGrant{string(cert) + string(a.chain()), string(a.Trusted())}, err
}

// NewWitnessKey returns a private key, and its public key in PKIX form.
func NewWitnessKey() (private crypto.Signer, public []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	public, err = x509.MarshalPKIXPublicKey(key.Public())
	return key, public, err
}

// Witness is the certificate of a witness.
type Witness struct {
	Member // without Hosts

	cert, ca *x509.Certificate
}

// StoreWitness stores a grant with its key in dir, and deletes the key of the CA if it is there.
func StoreWitness(dir string, grant WitnessGrant, private crypto.Signer) error {
	der, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return err
	}
	text := append([]byte(grant.Chain), encode("PRIVATE KEY", der)...)
	if _, err := parseWitness(text); err != nil {
		return fmt.Errorf("the certificate for this witness: %w", err)
	}
	// In this order, a crash leaves files with which the witness can request its certificate again.
	if err := WriteFile(ClientFile(dir), []byte(grant.Trusted)); err != nil {
		return err
	}
	if err := WriteFile(MemberFile(dir), text); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(dir, authorityFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.SyncDir(dir)
}

// OpenWitness reads the certificate in dir. It fails unless that is a witness's, and the key of the CA is absent.
func OpenWitness(dir string) (*Witness, error) {
	if _, err := os.Stat(filepath.Join(dir, authorityFile)); !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("%s contains the key of the CA", dir), err)
	}
	text, err := os.ReadFile(MemberFile(dir))
	if err != nil {
		return nil, err
	}
	return parseWitness(text)
}

func parseWitness(text []byte) (*Witness, error) {
	cert, key, err := parse(text)
	if err != nil {
		return nil, err
	}
	chain, err := pemfile.Certificates(text)
	if err != nil || key == nil || !IsWitness(cert) || cert.CheckSignatureFrom(chain[len(chain)-1]) != nil {
		return nil, errors.New("it is not the certificate of a witness with its key and CA")
	}
	return &Witness{DescribedBy(cert), cert, chain[len(chain)-1]}, nil
}

// Due reports whether the certificate should be renewed.
func (w *Witness) Due(now time.Time) bool {
	return now.Before(w.cert.NotBefore) || now.After(w.cert.NotAfter.Add(witnessRenewal-witnessValidity))
}

// Expired reports whether members reject the certificate because of its age.
func (w *Witness) Expired(now time.Time) bool { return now.After(w.cert.NotAfter) }

// TrustsFormer reports whether the witness in dir is in a rotation that is not finished.
func TrustsFormer(dir string) bool {
	text, _ := os.ReadFile(ClientFile(dir))
	trusted, _ := pemfile.Certificates(text)
	return len(trusted) > 1
}
