package login

import (
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestClaimedUser_ReadsEachKindOfToken(t *testing.T) {
	const user = "älice:b"
	s := newReader(time.Minute, func() []state.TokenKey { return []state.TokenKey{{ID: 1, Secret: "secret"}} }, sameClocks)
	shared := issueShared(s, Claims{User: user}, time.Now())
	public := s.issue(publicVersion, 1, Claims{User: user}, time.Now(), func([]byte) []byte { return make([]byte, ed25519.SignatureSize) })
	web, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"username": user}).SignedString([]byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]string{shared: user, public: user, web: user, "": "", "AQ": "", "abcdefgh.17": "", "a.b.c": ""} {
		if got := extension.ClaimedUser(token); got != want {
			t.Errorf("%q names %q, want %q", token, got, want)
		}
	}
}
