package login

import (
	"crypto/ed25519"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ownKeyAge is how long a member signs with one key.
const ownKeyAge = 24 * time.Hour

// ownKey is the key with which this member signs. Its private part never leaves memory.
type ownKey struct {
	state.TokenKey
	private   ed25519.PrivateKey
	created   time.Time
	published atomic.Bool // it was in the state, which decides from then on whether it is valid
}

// ownKeys creates this member's key at the first login, and replaces it when it is old, retired or dropped.
type ownKeys struct {
	publish func(public []byte, created time.Time) // immutable

	current  atomic.Pointer[ownKey]
	renewals singleflight.Group
}

// signingKey returns the key for a new token. If the cluster cannot commit, the key is not published and only this
// member accepts the token: an administrator must be able to log in then.
func (s *Signed) signingKey() *ownKey {
	if k := s.own.current.Load(); s.signs(k) && k.published.Load() {
		return k
	}
	k, _, _ := s.own.renewals.Do("", func() (any, error) {
		k := s.own.current.Load()
		if !s.signs(k) {
			public, private, _ := ed25519.GenerateKey(nil) // crypto/rand does not fail
			k = &ownKey{private: private, created: time.Now()}
			k.TokenKey = state.TokenKey{ID: state.PublicKeyID(public), Secret: string(public), Public: true}
			s.own.current.Store(k)
		}
		if !k.published.Load() {
			s.own.publish([]byte(k.Secret), k.created)
			s.signs(k) // records the result
		}
		return k, nil
	})
	return k.(*ownKey)
}

// signs reports whether a key, which may be nil, can sign new tokens.
func (s *Signed) signs(k *ownKey) bool {
	if k == nil {
		return false
	}
	known, ok := s.findPublished(k.ID)
	if ok {
		k.published.Store(true)
		return !known.Retired && time.Since(k.created) < ownKeyAge
	}
	return s.isProvisional(k)
}

// isProvisional reports whether a key is valid without being in the state. That is limited in time, because a
// rotation cannot drop such a key.
func (s *Signed) isProvisional(k *ownKey) bool {
	return !k.published.Load() && time.Since(k.created) < s.ttl
}

// find returns the key that verifies a token.
func (s *Signed) find(id uint64) (state.TokenKey, bool) {
	key, ok := s.findPublished(id)
	if ok {
		return key, ok
	}
	if k := s.own.current.Load(); k != nil && k.ID == id && s.isProvisional(k) {
		return k.TokenKey, true
	}
	return key, false
}
