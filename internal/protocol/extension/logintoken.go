package extension

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"strings"
)

// This file has the layout of the tokens that members issue at a login. It holds no keys, and verifies nothing.

// A token that is not a JWT is the base64 of
//
//	version 1 | key 8 | issued 8 | revision 8 | user | MAC 32
//
// where numbers are big endian and the MAC is HMAC-SHA256 of all before it. Version 2 has an
// Ed25519 signature in place of the MAC.
const (
	SharedTokenVersion = 1
	PublicTokenVersion = 2
	TokenHeadBytes     = 1 + 3*8
)

// ClaimedUser returns the user that a token names, or "" if it names none, as the simple tokens of etcd. The token may be
// forged, so the result must not grant any access.
func ClaimedUser(token string) string {
	if parts := strings.SplitN(token, ".", 4); len(parts) == 3 { // a JWT
		var claims struct{ Username string }
		if payload, err := base64.RawURLEncoding.DecodeString(parts[1]); err != nil || json.Unmarshal(payload, &claims) != nil {
			return ""
		}
		return claims.Username
	}
	b, err := base64.RawURLEncoding.DecodeString(token)
	switch {
	case err != nil:
	case len(b) > TokenHeadBytes+sha256.Size && b[0] == SharedTokenVersion:
		return string(b[TokenHeadBytes : len(b)-sha256.Size])
	case len(b) > TokenHeadBytes+ed25519.SignatureSize && b[0] == PublicTokenVersion:
		return string(b[TokenHeadBytes : len(b)-ed25519.SignatureSize])
	}
	return ""
}
