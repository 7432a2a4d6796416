package login

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"sync"
	"time"
)

// A client may use its token on one member for hours, and then on another one. So members report to each other which
// tokens are in use. A report is a sequence of
//
//	digest 16 | nanoseconds since the last use 8
//
// where the number is big endian. It contains no token, and depends on no member's time of day. A report only
// postpones the expiry of a token: its signature, its key and its user are checked as always.
const (
	digestBytes = 16
	useBytes    = digestBytes + 8
)

// tokenDigest is the beginning of the SHA-256 of a token.
type tokenDigest [digestBytes]byte

func digestOf(text string) tokenDigest {
	sum := sha256.Sum256([]byte(text))
	return tokenDigest(sum[:digestBytes])
}

// uses are the last uses that other members have reported.
type uses struct {
	mu   sync.Mutex
	last map[tokenDigest]time.Duration // time of each token's last use, relative to Signed.opened
}

var errMalformedUses = errors.New("token: malformed report of uses")

// Uses returns a report of the tokens that have not expired. It includes the uses that other members have reported, so
// that these survive a rolling restart.
func (s *Signed) Uses(now time.Time) []byte {
	last := map[tokenDigest]time.Duration{}
	s.elsewhere.mu.Lock()
	maps.Copy(last, s.elsewhere.last)
	s.elsewhere.mu.Unlock()
	s.sessions.Range(func(text, known any) bool {
		if used := known.(*session); s.idle(used, now) <= s.ttl {
			keepLatest(last, digestOf(text.(string)), time.Duration(used.used.Load()))
		}
		return true
	})
	var report []byte
	for d, at := range last {
		if idle := now.Sub(s.opened) - at; idle <= s.ttl {
			report = binary.BigEndian.AppendUint64(append(report, d[:]...), uint64(max(idle, 0)))
		}
	}
	return report
}

// AddUses records another member's report. asked is when this member requested it. That is before the report was
// made, so a use never becomes more recent by passing between members.
func (s *Signed) AddUses(report []byte, asked time.Time) error {
	if len(report)%useBytes != 0 {
		return errMalformedUses
	}
	now := asked.Sub(s.opened)
	s.elsewhere.mu.Lock()
	defer s.elsewhere.mu.Unlock()
	if s.elsewhere.last == nil {
		s.elsewhere.last = map[tokenDigest]time.Duration{}
	}
	maps.DeleteFunc(s.elsewhere.last, func(_ tokenDigest, at time.Duration) bool { return now-at > s.ttl })
	for ; len(report) > 0; report = report[useBytes:] {
		if idle := binary.BigEndian.Uint64(report[digestBytes:]); idle <= uint64(s.ttl) {
			keepLatest(s.elsewhere.last, tokenDigest(report[:digestBytes]), now-time.Duration(idle))
		}
	}
	return nil
}

// keepLatest records a use unless a later one is known. It keeps at most sessionsMax tokens.
func keepLatest(last map[tokenDigest]time.Duration, d tokenDigest, at time.Duration) {
	if known, ok := last[d]; (ok && at > known) || (!ok && len(last) < sessionsMax) {
		last[d] = at
	}
}

// usedElsewhere reports whether another member has accepted a token within the ttl.
func (s *Signed) usedElsewhere(text string, now time.Time) bool {
	d := digestOf(text)
	s.elsewhere.mu.Lock()
	defer s.elsewhere.mu.Unlock()
	at, ok := s.elsewhere.last[d]
	return ok && now.Sub(s.opened)-at <= s.ttl
}
