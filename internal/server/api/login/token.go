// Package login verifies passwords, and issues and reads the tokens that clients receive when they log in.
//
// A Signed token is valid on every member and after restarts, since the key
// that verifies it belongs to the replicated state; a JWT is signed with a key of the
// operator.
//
// Neither knows whether the user still exists or has a new password: package state
// compares the revision in a token with that of the user.
package login

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Claims are what a token says.
type Claims struct {
	User     string
	Revision uint64 // auth revision at the time of the login
}

// ErrInvalidToken is returned for a malformed, forged or expired token.
var ErrInvalidToken = errors.New("token: invalid")

// Signed are tokens that are valid until they were not used on any member for a while.
// All methods may be called from any goroutine.
//
// A token contains the time of the login by the clock of the member that issued it. Only the first
// use on another member depends on that time, which is compared with the clock that is furthest
// behind: any member may have issued the token. From then on, a session measures the time since
// the last use by the monotonic clock, so that corrections of the clock neither end tokens nor
// extend them. An ended session is kept while its token still looks new. Members exchange
// the times of their last uses: see uses.go.
type Signed struct {
	// Immutable.
	ttl         time.Duration
	keys        func() []state.TokenKey // returns the cluster's token keys; must not block
	clocksAhead func() []time.Duration
	opened      time.Time

	own ownKeys

	sessions sync.Map // maps the text of each token issued or used here to its *session

	mu struct { // held to add or delete a session
		sync.Mutex
		count  int
		byUser map[string]int
	}

	elsewhere uses
}

type session struct {
	claims Claims
	key    uint64
	issued int64        // Unix time in nanoseconds
	used   atomic.Int64 // nanoseconds since Signed.opened
}

// sessionsMax bounds the memory for tokens in use. A token without a session is valid
// for its time after the login.
const sessionsMax = 200_000

// sessionsReserved is how many sessions each user may have even beyond sessionsMax, so that one cannot take all.
const sessionsReserved = 1000

// NewSigned returns tokens whose validity is extended by ttl with each use. publish adds a public key to the state, and
// returns when that is applied or has failed. clocksAhead returns by how much the clocks of the other members are ahead
// of this one's, as far as that is known.
func NewSigned(
	ttl time.Duration, keys func() []state.TokenKey, publish func(public []byte, created time.Time), clocksAhead func() []time.Duration,
) *Signed {
	s := &Signed{ttl: ttl, keys: keys, clocksAhead: clocksAhead, opened: time.Now(), own: ownKeys{publish: publish}}
	s.mu.byUser = map[string]int{}
	return s
}

// Package extension describes the layout of a token.
const (
	sharedVersion = extension.SharedTokenVersion
	publicVersion = extension.PublicTokenVersion
	headBytes     = extension.TokenHeadBytes
)

var encoding = base64.RawURLEncoding

// Issue returns a token for a user that has logged in.
func (s *Signed) Issue(c Claims, now time.Time) (string, error) {
	k := s.signingKey()
	return s.issue(publicVersion, k.ID, c, now, func(b []byte) []byte { return ed25519.Sign(k.private, b) }), nil
}

func (s *Signed) issue(version byte, key uint64, c Claims, now time.Time, sign func([]byte) []byte) string {
	b := binary.BigEndian.AppendUint64([]byte{version}, key)
	b = binary.BigEndian.AppendUint64(b, uint64(now.UnixNano()))
	b = binary.BigEndian.AppendUint64(b, c.Revision)
	b = append(b, c.User...)
	text := encoding.EncodeToString(append(b, sign(b)...))
	s.add(text, &session{claims: c, key: key, issued: now.UnixNano()}, now)
	return text
}

// verify returns the signed part of a token, or false. The key determines the algorithm, never the token: a public
// key must not be used for a MAC.
func verify(k state.TokenKey, token []byte) (body []byte, ok bool) {
	version, size := byte(sharedVersion), sha256.Size
	if k.Public {
		version, size = publicVersion, ed25519.SignatureSize
	}
	if len(token) < headBytes+size || token[0] != version {
		return nil, false
	}
	body, signature := token[:len(token)-size], token[len(token)-size:]
	if k.Public {
		return body, ed25519.Verify([]byte(k.Secret), body, signature)
	}
	return body, hmac.Equal(sign(k, body), signature)
}

// sign returns the MAC of a token for a shared key. Only data from before format 9 has such keys, until they expire.
func sign(k state.TokenKey, b []byte) []byte {
	mac := hmac.New(sha256.New, []byte(k.Secret))
	mac.Write(b)
	return mac.Sum(nil)
}

// Read returns the claims of a token, or ErrInvalid.
func (s *Signed) Read(text string, now time.Time) (Claims, error) {
	if known, ok := s.sessions.Load(text); ok {
		used := known.(*session)
		idle := s.idle(used, now)
		if (idle > s.ttl && !s.usedElsewhere(text, now)) || !s.valid(used.key) {
			return Claims{}, ErrInvalidToken
		}
		// Every request reads this field, so it is written rarely to avoid cache line contention.
		if idle > s.ttl/128 {
			used.used.Store(int64(now.Sub(s.opened)))
		}
		return used.claims, nil
	}

	b, err := encoding.DecodeString(text)
	if err != nil || len(b) < headBytes || encoding.EncodeToString(b) != text {
		return Claims{}, ErrInvalidToken
	}
	id, issued := binary.BigEndian.Uint64(b[1:]), time.Unix(0, int64(binary.BigEndian.Uint64(b[9:])))
	key, ok := s.find(id)
	if !ok || (s.isOld(issued, now) && !s.usedElsewhere(text, now)) {
		return Claims{}, ErrInvalidToken
	}
	body, ok := verify(key, b)
	if !ok {
		return Claims{}, ErrInvalidToken
	}
	c := Claims{User: string(body[headBytes:]), Revision: binary.BigEndian.Uint64(body[17:])}
	s.add(text, &session{claims: c, key: id, issued: issued.UnixNano()}, now)
	return c, nil
}

// isOld reports whether more than the ttl has passed since a login, by the clocks of all members.
func (s *Signed) isOld(issued, now time.Time) bool {
	age := now.Sub(issued)
	if age <= s.ttl {
		return false
	}
	return age+s.furthestBehind() > s.ttl
}

// furthestBehind returns the offset of the slowest clock from this member's, which is never positive.
func (s *Signed) furthestBehind() time.Duration { return slices.Min(append(s.clocksAhead(), 0)) }

// idle returns the time since the last use.
func (s *Signed) idle(used *session, now time.Time) time.Duration {
	return now.Sub(s.opened) - time.Duration(used.used.Load())
}

func (s *Signed) findPublished(id uint64) (key state.TokenKey, ok bool) {
	for _, k := range s.keys() {
		if k.ID == id {
			return k, true
		}
	}
	return key, false
}

func (s *Signed) valid(id uint64) bool {
	_, ok := s.find(id)
	return ok
}

func (s *Signed) add(text string, new *session, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.count >= sessionsMax && s.mu.byUser[new.claims.User] >= sessionsReserved {
		return
	}
	new.used.Store(int64(now.Sub(s.opened)))
	if _, loaded := s.sessions.LoadOrStore(text, new); !loaded {
		s.mu.count++
		s.mu.byUser[new.claims.User]++
	}
}

// Sweep frees the sessions of tokens that are invalid even without one. It visits all sessions, so requests do not
// call it.
func (s *Signed) Sweep(now time.Time) {
	oldBefore := now.Add(s.furthestBehind() - s.ttl).UnixNano()
	s.sessions.Range(func(text, value any) bool {
		known := value.(*session)
		if s.idle(known, now) <= s.ttl {
			return true
		}
		if known.issued < oldBefore || !s.valid(known.key) {
			s.remove(text.(string), known)
		}
		return true
	})
}

func (s *Signed) remove(text string, old *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.sessions.CompareAndDelete(text, old) {
		return
	}
	s.mu.count--
	s.mu.byUser[old.claims.User]--
	if s.mu.byUser[old.claims.User] == 0 {
		delete(s.mu.byUser, old.claims.User)
	}
}
