package certificate

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
)

// RevocationKind is the kind of the administrative records that hold revocations. Their name is Revocation.Name, and
// their value is the Revocation in JSON.
const RevocationKind = "revoked-certificate"

// Revocation is a revoked client certificate.
type Revocation struct {
	Serial  string    `json:"serial" required:"true"` // as ParseSerial returns it
	Issuer  string    `json:"issuer,omitempty"`       // digest of the issuer's name; "": any issuer
	User    string    `json:"user,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
	Revoked time.Time `json:"revoked,omitzero"`
}

// RevocationOf returns the revocation of exactly one certificate: CAs may use equal serial numbers.
func RevocationOf(cert *x509.Certificate) Revocation {
	issuer := sha256.Sum256(cert.RawIssuer)
	return Revocation{
		Serial: formatSerial(cert.SerialNumber), Issuer: fmt.Sprintf("%x", issuer[:8]),
		User: cert.Subject.CommonName, Expires: cert.NotAfter,
	}
}

// Name identifies a revocation.
func (r Revocation) Name() string { return r.Serial + "/" + r.Issuer }

// serialDigitsMax is above the 40 digits that RFC 5280 permits, because some CAs exceed them.
const serialDigitsMax = 128

// ParseSerial returns the canonical form of a hexadecimal serial number. It accepts the forms that OpenSSL prints.
func ParseSerial(text string) (string, error) {
	digits := strings.TrimPrefix(strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), "serial="), "0x")
	digits = strings.ReplaceAll(digits, ":", "")
	if digits == "" || len(digits) > serialDigitsMax || strings.Trim(digits, "0123456789abcdef") != "" {
		return "", fmt.Errorf("%.140q is not a hexadecimal serial number", text)
	}
	n, _ := new(big.Int).SetString(digits, 16)
	return formatSerial(n), nil
}

func formatSerial(n *big.Int) string {
	if n.Sign() == 0 {
		return "00"
	}
	return fmt.Sprintf("%X", n.Bytes())
}

// Revoked contains the names of revocations, sorted.
type Revoked []string

// CheckClient returns an error if a verified certificate must not be accepted from a client.
func (r Revoked) CheckClient(cert *x509.Certificate) error {
	if IsWitness(cert) {
		return errors.New("the certificate of a witness is not valid for clients")
	}
	if len(r) == 0 {
		return nil
	}
	own := RevocationOf(cert)
	for _, name := range []string{own.Name(), Revocation{Serial: own.Serial}.Name()} {
		if _, found := slices.BinarySearch(r, name); found {
			return fmt.Errorf("the certificate of %q with serial number %s is revoked", own.User, own.Serial)
		}
	}
	return nil
}

// RevocationList is the response to GET /api/v1/revocations.
type RevocationList struct {
	Revocations []Revocation `json:"revocations" nullable:"true"`
}

// Revoked returns the names in the list.
func (l RevocationList) Revoked() (names Revoked) {
	for _, r := range l.Revocations {
		names = append(names, r.Name())
	}
	slices.Sort(names)
	return names
}
