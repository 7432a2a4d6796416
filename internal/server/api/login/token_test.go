package login

import (
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func sameClocks() []time.Duration { return nil }

// newReader returns tokens that cannot publish a key.
func newReader(ttl time.Duration, keys func() []state.TokenKey, clocksAhead func() []time.Duration) *Signed {
	return NewSigned(ttl, keys, nil, clocksAhead)
}

// issueShared returns a token with the MAC of the first key, as members issued it before data format 9.
func issueShared(s *Signed, c Claims, now time.Time) string {
	k := s.keys()[0]
	return s.issue(sharedVersion, k.ID, c, now, func(b []byte) []byte { return sign(k, b) })
}

func TestSigned(t *testing.T) {
	keys := []state.TokenKey{{ID: 2, Secret: "new"}, {ID: 1, Secret: "old"}}
	one, other := newReader(time.Minute, func() []state.TokenKey { return keys }, sameClocks), newReader(time.Minute, func() []state.TokenKey { return keys }, sameClocks)
	want := Claims{User: "älice:b", Revision: 7}
	now := time.Now()
	text := issueShared(one, want, now)
	read := func(what string, s *Signed, text string, at time.Duration, valid bool) {
		t.Helper()
		got, err := s.Read(text, now.Add(at))
		if valid && (err != nil || got != want) || !valid && !errors.Is(err, ErrInvalidToken) {
			t.Errorf("%s: %+v, %v", what, got, err)
		}
	}
	read("another member", other, text, 0, true)
	read("used within its time", one, text, 50*time.Second, true)
	read("extended by use", one, text, 100*time.Second, true)
	read("not extended elsewhere", other, text, 100*time.Second, false)
	read("too late", one, text, 200*time.Second, false)
	read("nor valid after that", one, text, 30*time.Second, true) // the clock went back: it was issued then
	for i := range text {
		changed := text[:i] + string(text[i]^1) + text[i+1:]
		read("changed", other, changed, 0, false)
	}
	read("with more behind it", other, text+"A", 0, false)
	read("empty", other, "", 0, false)

	keys = []state.TokenKey{{ID: 3, Secret: "newest"}, {ID: 2, Secret: "new"}}
	read("signed by the key before", one, text, 31*time.Second, true)
	keys = []state.TokenKey{{ID: 4, Secret: "x"}, {ID: 3, Secret: "newest"}}
	read("signed by a key that is gone", one, text, 32*time.Second, false)
}

// A member accepts the tokens of another one whose clock differs, as long as by equal clocks.
func TestSigned_DifferentClocks(t *testing.T) {
	key := func() []state.TokenKey { return []state.TokenKey{{ID: 1, Secret: "key"}} }
	const ttl, difference = 5 * time.Minute, 400 * time.Second
	login := time.Now()
	for name, tt := range map[string]struct{ here, measured, age time.Duration }{
		"ahead":                {difference, -difference, ttl},
		"behind":               {-difference, difference, ttl},
		"ahead of another one": {0, -difference, ttl + difference}, // that one may have issued the token
	} {
		issuer := newReader(ttl, key, sameClocks)
		text := issueShared(issuer, Claims{User: "u"}, login)
		reader := func() *Signed {
			return newReader(ttl, key, func() []time.Duration { return []time.Duration{time.Millisecond, tt.measured} })
		}
		if _, err := reader().Read(text, login.Add(tt.here+tt.age-time.Second)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := reader().Read(text, login.Add(tt.here+tt.age+time.Second)); tt.here >= 0 && !errors.Is(err, ErrInvalidToken) {
			t.Errorf("%s, after its time: %v", name, err)
		}
	}
}

// A correction of the clock neither ends a token nor extends its life.
func TestSigned_ClockJumps(t *testing.T) {
	key := func() []state.TokenKey { return []state.TokenKey{{ID: 1, Secret: "key"}} }
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		s := newReader(time.Minute, key, sameClocks)
		// The time of day of the login is by the wrong clock. The monotonic clock, which tests
		// cannot set apart from it, goes on.
		wrong := time.Now().Add(-jump)
		text := issueShared(s, Claims{User: "u"}, wrong)
		known, _ := s.sessions.Load(text)
		known.(*session).used.Store(0)
		if _, err := s.Read(text, s.opened.Add(50*time.Second)); err != nil {
			t.Errorf("after a jump by %v: %v", jump, err)
		}
		for range 2 { // it stays invalid, even if it was issued in the future
			s.Sweep(s.opened.Add(2 * time.Minute))
			if _, err := s.Read(text, s.opened.Add(2*time.Minute)); !errors.Is(err, ErrInvalidToken) {
				t.Errorf("after a jump by %v and its time: %v", jump, err)
			}
		}
	}
}

func TestSigned_BoundsItsMemory(t *testing.T) {
	s := newReader(time.Minute, func() []state.TokenKey { return []state.TokenKey{{ID: 1, Secret: "key"}} }, sameClocks)
	s.mu.count, s.mu.byUser["u"] = sessionsMax, sessionsMax
	now := time.Now()
	text := issueShared(s, Claims{User: "u"}, now)
	if _, err := s.Read(text, now); err != nil {
		t.Error(err)
	}
	s.sessions.Range(func(any, any) bool { t.Error("a session beyond the limit"); return false })

	// Each use still extends the token of another user.
	text = issueShared(s, Claims{User: "other"}, now)
	for range 3 {
		now = now.Add(50 * time.Second)
		s.Sweep(now)
		if _, err := s.Read(text, now); err != nil {
			t.Fatal(err)
		}
	}
	s.Sweep(now.Add(2 * time.Minute))
	s.sessions.Range(func(any, any) bool { t.Error("an expired session is kept"); return false })
	if s.mu.count != sessionsMax || len(s.mu.byUser) != 1 {
		t.Errorf("%d sessions are counted: %v", s.mu.count, s.mu.byUser)
	}
}

func TestJWT_RejectsAKeyThatCannotSign(t *testing.T) {
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	_, err = NewJWT(JWTOptions{Method: "EdDSA", PrivateKeyFile: writePEM(t, "PRIVATE KEY", der, err), TTL: time.Minute})
	if err == nil || !strings.Contains(err.Error(), "cannot sign") {
		t.Errorf("got %v", err)
	}
}

func writePEM(t *testing.T, kind string, der []byte, err error) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "key.pem")
	if err == nil {
		err = os.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	return name
}

func TestJWT(t *testing.T) {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	ecKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	edPublic, edKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	pkcs8 := func(key any) string {
		der, err := x509.MarshalPKCS8PrivateKey(key)
		return writePEM(t, "PRIVATE KEY", der, err)
	}
	public := func(key any) string {
		der, err := x509.MarshalPKIXPublicKey(key)
		return writePEM(t, "PUBLIC KEY", der, err)
	}
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ method, private, public string }{
		{"RS256", pkcs8(rsaKey), public(&rsaKey.PublicKey)},
		{"PS512", pkcs8(rsaKey), public(&rsaKey.PublicKey)},
		{"ES256", pkcs8(ecKey), public(&ecKey.PublicKey)},
		{"EdDSA", pkcs8(edKey), public(edPublic)},
		{"HS384", secret, ""},
	} {
		signer, err := NewJWT(JWTOptions{Method: tt.method, PrivateKeyFile: tt.private, PublicKeyFile: tt.public, TTL: time.Minute})
		if err != nil {
			t.Errorf("%s: %v", tt.method, err)
			continue
		}
		now, want := time.Now(), Claims{User: "u", Revision: 1 << 40}
		text, err := signer.Issue(want, now)
		if err != nil {
			t.Errorf("%s: %v", tt.method, err)
			continue
		}
		reader := signer
		if tt.public != "" {
			if reader, err = NewJWT(JWTOptions{Method: tt.method, PublicKeyFile: tt.public}); err != nil {
				t.Errorf("%s: %v", tt.method, err)
				continue
			}
			if _, err := reader.Issue(want, now); !errors.Is(err, ErrVerifyOnly) {
				t.Errorf("%s: a public key signs: %v", tt.method, err)
			}
		}
		if got, err := reader.Read(text, now); err != nil || got != want {
			t.Errorf("%s: %+v, %v", tt.method, got, err)
		}
		if _, err := reader.Read(text, now.Add(2*time.Minute)); !errors.Is(err, ErrInvalidToken) {
			t.Errorf("%s: read after its time: %v", tt.method, err)
		}
		parts := strings.Split(text, ".")
		if _, err := reader.Read(parts[0]+"."+parts[1]+".", now); !errors.Is(err, ErrInvalidToken) {
			t.Errorf("%s: read without a signature: %v", tt.method, err)
		}
	}

	for what, o := range map[string]JWTOptions{
		"no method":            {PrivateKeyFile: secret},
		"none":                 {Method: "none", PrivateKeyFile: secret},
		"no key":               {Method: "RS256"},
		"keys of two pairs":    {Method: "ES256", PrivateKeyFile: pkcs8(ecKey), PublicKeyFile: public(edPublic)},
		"a key for others":     {Method: "RS256", PrivateKeyFile: pkcs8(ecKey)},
		"a curve for others":   {Method: "ES384", PrivateKeyFile: pkcs8(ecKey)},
		"a public HMAC secret": {Method: "HS256", PrivateKeyFile: secret, PublicKeyFile: secret},
		"a missing file":       {Method: "HS256", PrivateKeyFile: secret + "x"},
	} {
		if _, err := NewJWT(o); err == nil {
			t.Errorf("%s: accepted", what)
		}
	}
}

func FuzzSigned(f *testing.F) {
	s := newReader(time.Minute, func() []state.TokenKey { return []state.TokenKey{{ID: 1, Secret: "key"}} }, sameClocks)
	now := time.Unix(1_000_000_000, 0) // the same in all processes of the fuzzer
	text := issueShared(s, Claims{User: "u", Revision: 3}, now)
	f.Add(text)
	f.Fuzz(func(t *testing.T, changed string) {
		if _, err := s.Read(changed, now); err == nil && changed != text {
			t.Errorf("accepted %q", changed)
		}
	})
}

func TestJWT_BoundsItsMemory(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	tokens, err := NewJWT(JWTOptions{Method: "HS256", PrivateKeyFile: secret, TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	for revision := range uint64(verifiedMax + 1) {
		want := Claims{User: "u", Revision: revision}
		text, err := tokens.Issue(want, now)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := tokens.Read(text, now); err != nil || got != want {
			t.Fatalf("%+v, %v, want %+v", got, err, want)
		}
	}
	kept := 0
	tokens.verified.Range(func(any, any) bool { kept++; return true })
	if kept == 0 || kept > verifiedMax {
		t.Errorf("%d tokens are kept", kept)
	}
}
