package certificate

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// MemberName is in the certificates of members, and in no other. Members require it of
// each other, whatever their addresses are.
const MemberName = "member.kvorum"

const (
	memberValidity = 90 * 24 * time.Hour
	memberScheme   = "kvorum" // kvorum:member:ID names a member in its certificate
	memberPrefix   = "member:"
)

// A CA certificate is valid at any time, so that it survives a correction of the clock under which it was created.
// neverExpires is the date that RFC 5280 defines for certificates without an expiry.
var (
	earliest     = time.Unix(0, 0)
	neverExpires = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// Authority is the CA that signs the certificates of one cluster. Each member with data has a copy of it, so that it
// can renew its own certificate while it is alone. Only a rotation changes the copies.
type Authority struct {
	// Immutable.
	dir    string
	cert   *x509.Certificate
	key    crypto.Signer
	text   []byte // PEM content of the CA's file
	secret []byte // signs join tokens

	cross, former *x509.Certificate // see rotation.go; may be nil
}

// The files of an Authority.
const (
	authorityFile = "authority.pem" // its certificate and key
	memberFile    = "member.pem"    // the member's certificate and key
	clientFile    = "ca.crt"        // the certificate alone, for clients
)

// Dir returns the directory of the certificates in a data directory.
func Dir(dataDir string) string { return filepath.Join(datadir.Find(dataDir), datadir.Certificates) }

// OpenAuthority reads the CA in dir. The error is fs.ErrNotExist if there is none.
func OpenAuthority(dir string) (*Authority, error) {
	return ReadAuthority(filepath.Join(dir, authorityFile))
}

// ReadAuthority reads a CA from a file of any name.
func ReadAuthority(file string) (*Authority, error) {
	cert, key, text, err := read(file)
	if err != nil {
		return nil, err
	}
	return newAuthority(file, cert, key, text)
}

func newAuthority(file string, cert *x509.Certificate, key crypto.Signer, text []byte) (*Authority, error) {
	if key == nil || !cert.IsCA {
		return nil, fmt.Errorf("%s does not contain a CA certificate and its key: restore it from a copy, or from another member", file)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	a := &Authority{dir: filepath.Dir(file), cert: cert, key: key, text: text, secret: secret}
	a.readRotation()
	return a, err
}

func caTemplate(now time.Time) *x509.Certificate {
	template := newTemplate(nil, now, 0)
	template.Subject.CommonName = "kvorum cluster"
	template.NotBefore, template.NotAfter = earliest, neverExpires
	template.IsCA = true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	template.ExtKeyUsage = nil
	return template
}

// CreateAuthority creates the CA of a new cluster and stores it in dir.
func CreateAuthority(dir string, now time.Time) (*Authority, error) {
	cert, key, err := issue(caTemplate(now), nil, nil)
	if err != nil {
		return nil, err
	}
	return StoreAuthority(dir, append(cert, key...))
}

// ParseAuthority returns the CA in PEM text, for the member in dir. It does not store it.
func ParseAuthority(dir string, text []byte) (*Authority, error) {
	cert, key, err := parse(text)
	if err != nil {
		return nil, err
	}
	return newAuthority(AuthorityFile(dir), cert, key, text)
}

// StoreAuthority stores a PEM-encoded CA in dir.
func StoreAuthority(dir string, text []byte) (*Authority, error) {
	a, err := ParseAuthority(dir, text)
	if err != nil {
		return nil, err
	}
	return a, errors.Join(WriteFile(a.File(), text), WriteFile(ClientFile(dir), a.Trusted()))
}

// AuthorityFile is the file in a directory of certificates that contains the CA and its key.
func AuthorityFile(dir string) string { return filepath.Join(dir, authorityFile) }

// MemberFile is the file in a directory of certificates that contains the member's certificate and key.
func MemberFile(dir string) string { return filepath.Join(dir, memberFile) }

// ClientFile is the file in a directory of certificates with which clients verify members.
func ClientFile(dir string) string { return filepath.Join(dir, clientFile) }

// File returns the path of the file with the CA's certificate and key.
func (a *Authority) File() string { return filepath.Join(a.dir, authorityFile) }

// MemberFile returns the path of the file with this member's certificate and key.
func (a *Authority) MemberFile() string { return filepath.Join(a.dir, memberFile) }

// Text returns the CA's certificate and key in PEM. It gives access to everything.
func (a *Authority) Text() []byte { return a.text }

// Certificate returns the CA's certificate in PEM, with which clients verify members.
func (a *Authority) Certificate() []byte { return encode("CERTIFICATE", a.cert.Raw) }

// Member is what a member's certificate says about it.
type Member struct {
	ID       uint64   // 0: not known yet
	Hosts    []string // names and addresses at which clients and members reach it
	PeerURLs []string
}

// RenewMember writes a certificate for this member, unless there is one that says the
// same, is valid, and has more than a third of its life left. It also repairs the file for clients.
func (a *Authority) RenewMember(m Member, now time.Time) error {
	if text, _ := os.ReadFile(ClientFile(a.dir)); !bytes.Contains(text, a.Certificate()) {
		_ = WriteFile(ClientFile(a.dir), a.Trusted()) // a member with a full disk must start
	}
	current, _, _, err := read(a.MemberFile())
	if err == nil && a.isCurrent(current, m, now) {
		return nil
	}
	template := newTemplate(append([]string{MemberName}, m.Hosts...), now, memberValidity)
	template.URIs = m.uris()
	cert, key, err := issue(template, a.cert, a.key)
	if err == nil {
		err = WriteFile(a.MemberFile(), slices.Concat(cert, key, a.chain()))
	}
	if err != nil {
		return fmt.Errorf("renew the certificate of this member: %w", err)
	}
	return nil
}

func (a *Authority) isCurrent(cert *x509.Certificate, m Member, now time.Time) bool {
	valid := now.After(cert.NotBefore) && now.Before(cert.NotAfter.Add(-memberValidity/3))
	same := slices.EqualFunc(cert.URIs, m.uris(), func(a, b *url.URL) bool { return a.String() == b.String() })
	return valid && same && Covers(cert, m.Hosts) && cert.CheckSignatureFrom(a.cert) == nil
}

func (m Member) uris() []*url.URL {
	var all []*url.URL
	if m.ID != 0 {
		all = append(all, &url.URL{Scheme: memberScheme, Opaque: memberPrefix + strconv.FormatUint(m.ID, 16)})
	}
	for _, text := range m.PeerURLs {
		if u, err := url.Parse(text); err == nil {
			all = append(all, u)
		}
	}
	return all
}

// ReadMember returns what the certificate of this member says.
func (a *Authority) ReadMember() (Member, error) {
	cert, _, _, err := read(a.MemberFile())
	if err != nil {
		return Member{}, err
	}
	return DescribedBy(cert), nil
}

// DescribedBy returns the ID and the peer URLs in the certificate of a member.
func DescribedBy(cert *x509.Certificate) Member {
	m := Member{ID: MemberID(cert)}
	for _, u := range cert.URIs {
		if u.Scheme != memberScheme {
			m.PeerURLs = append(m.PeerURLs, u.String())
		}
	}
	return m
}

// MemberID returns the member that a certificate names, or 0.
func MemberID(cert *x509.Certificate) uint64 {
	for _, u := range cert.URIs {
		if u.Scheme == memberScheme {
			id, _ := strconv.ParseUint(strings.TrimPrefix(u.Opaque, memberPrefix), 16, 64)
			return id
		}
	}
	return 0
}

// IssueClient returns a certificate whose common name is a user, and its key, in PEM.
func (a *Authority) IssueClient(user string, now time.Time, validity time.Duration) (cert, key []byte, err error) {
	template := newTemplate(nil, now, validity)
	template.Subject = pkix.Name{CommonName: user}
	template.URIs = append(template.URIs, issueTimeURI(now))
	template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	cert, key, err = issue(template, a.cert, a.key)
	if a.Rotating() {
		cert = append(cert, encodeCertificates(a.cross)...) // for members and proxies that have only the former CA
	}
	return cert, key, err
}
