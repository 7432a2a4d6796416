package certificate

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
)

// A JoinToken lets a machine join a cluster until it expires. It also identifies the cluster to the new member, by the
// fingerprint of its CA:
//
//	kvj1_  base64url( expiry in Unix seconds (8) | fingerprint (32) | MAC of both (16) )
type JoinToken struct {
	expiry      time.Time
	fingerprint [sha256.Size]byte
	mac         [macBytes]byte
}

const (
	tokenPrefix = "kvj1_"
	macBytes    = 16
	tokenBytes  = 8 + sha256.Size + macBytes
)

// NewJoinToken returns a token that is valid until expiry.
func (a *Authority) NewJoinToken(expiry time.Time) JoinToken {
	t := JoinToken{expiry: time.Unix(expiry.Unix(), 0), fingerprint: a.fingerprint()}
	t.mac = a.macOf(t)
	return t
}

func (a *Authority) fingerprint() [sha256.Size]byte { return sha256.Sum256(a.cert.Raw) }

// IsNamedBy reports whether a token is for the cluster of this CA.
func (a *Authority) IsNamedBy(t JoinToken) bool { return t.fingerprint == a.fingerprint() }

// Expired reports whether the token is no longer valid.
func (t JoinToken) Expired(now time.Time) bool { return !now.Before(t.expiry) }

// Check returns why a token does not permit joining now, or nil.
func (a *Authority) Check(t JoinToken, now time.Time) error {
	expected := a.macOf(t)
	switch {
	case !hmac.Equal(t.mac[:], expected[:]):
		return errors.New("the join token belongs to another cluster, or is damaged")
	case t.Expired(now):
		return fmt.Errorf("the join token expired at %s, and the clock of this member shows %s: run join-token on a member again, and synchronize the clocks if it is new",
			t.expiry.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return nil
}

// macOf signs with a key that only members know.
func (a *Authority) macOf(t JoinToken) (mac [macBytes]byte) {
	h := hmac.New(sha256.New, a.secret)
	h.Write([]byte("join token"))
	h.Write(t.signed())
	copy(mac[:], h.Sum(nil))
	return mac
}

func (t JoinToken) signed() []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(t.expiry.Unix())), t.fingerprint[:]...)
}

func (t JoinToken) String() string {
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(append(t.signed(), t.mac[:]...))
}

// ParseJoinToken reads what String has written.
func ParseJoinToken(text string) (t JoinToken, err error) {
	encoded, ok := strings.CutPrefix(strings.TrimSpace(text), tokenPrefix)
	data, err := base64.RawURLEncoding.DecodeString(encoded)
	if !ok || err != nil || len(data) != tokenBytes {
		return t, errors.New("not a join token: copy the whole token that join-token prints")
	}
	t.expiry = time.Unix(int64(binary.BigEndian.Uint64(data)), 0)
	copy(t.fingerprint[:], data[8:])
	copy(t.mac[:], data[8+sha256.Size:])
	return t, nil
}

// VerifyMember returns an error unless the other end of a connection has proved to be
// a member of the token's cluster. A witness does not count, because it could exchange the token for the CA's key.
func (t JoinToken) VerifyMember(s tls.ConnectionState) error {
	if len(s.PeerCertificates) > 0 && IsWitness(s.PeerCertificates[0]) {
		return errors.New("this is a witness, which cannot admit members: set --join to a member with data")
	}
	for _, cert := range s.PeerCertificates {
		if sha256.Sum256(cert.Raw) != t.fingerprint {
			continue
		}
		roots := x509.NewCertPool()
		roots.AddCert(cert)
		_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, DNSName: MemberName})
		return err
	}
	return errors.New("this member does not belong to the cluster of the join token: run join-token on a member to get one for its cluster")
}
