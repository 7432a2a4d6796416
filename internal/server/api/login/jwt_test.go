package login

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// jwtKey is a key pair in PEM.
type jwtKey struct{ private, public, certificate []byte }

func newJWTKey(t *testing.T) jwtKey {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil) // crypto/rand does not fail
	encode := func(kind string) func([]byte, error) []byte {
		return func(der []byte, err error) []byte {
			if err != nil {
				t.Fatal(err)
			}
			return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		}
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	return jwtKey{
		encode("PRIVATE KEY")(x509.MarshalPKCS8PrivateKey(private)),
		encode("PUBLIC KEY")(x509.MarshalPKIXPublicKey(public)),
		encode("CERTIFICATE")(x509.CreateCertificate(rand.Reader, template, template, public, private)),
	}
}

func openJWT(t *testing.T, private []byte, public ...[]byte) *JWT {
	t.Helper()
	dir := t.TempDir()
	o := JWTOptions{"EdDSA", filepath.Join(dir, "public"), filepath.Join(dir, "private"), time.Minute}
	err := errors.Join(os.WriteFile(o.PrivateKeyFile, private, 0o600),
		os.WriteFile(o.PublicKeyFile, slices.Concat(public...), 0o600))
	tokens, openErr := NewJWT(o)
	if err = errors.Join(err, openErr); err != nil {
		t.Fatal(err)
	}
	return tokens
}

func accepts(t *testing.T, reader, signer *JWT) bool {
	t.Helper()
	text, err := signer.Issue(Claims{User: "u"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	_, err = reader.Read(text, time.Now())
	return err == nil
}

// During a rolling restart, members with the files of two successive steps serve together.
func TestJWT_KeyCanBeRotatedMemberByMember(t *testing.T) {
	former, next := newJWTKey(t), newJWTKey(t)
	steps := []*JWT{
		openJWT(t, former.private, former.public),
		openJWT(t, former.private, former.public, next.public),
		openJWT(t, next.private, former.public, next.public),
		openJWT(t, next.private, next.public),
	}
	for i := 1; i < len(steps); i++ {
		if !accepts(t, steps[i], steps[i-1]) || !accepts(t, steps[i-1], steps[i]) {
			t.Errorf("members before and after step %d reject each other's tokens", i)
		}
	}
	if accepts(t, steps[3], steps[0]) {
		t.Error("the former key is accepted after the rotation")
	}
}

func TestJWT_IgnoresTheChainOfACertificate(t *testing.T) {
	own, ca := newJWTKey(t), newJWTKey(t)
	reader := openJWT(t, own.private, own.certificate, ca.certificate)
	if !accepts(t, reader, reader) || accepts(t, reader, openJWT(t, ca.private, ca.public)) {
		t.Error("only the key of the first certificate must be accepted")
	}
}
