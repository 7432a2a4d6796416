package kvstore

import (
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/system/pause"
)

// The intervals between logins with a rejected password.
const (
	loginIntervalMin = time.Second
	loginIntervalMax = 30 * time.Second
)

// loginBackoff spaces out the logins of a program whose password was rejected.
//
// After repeated failures, a member verifies only one password of a user from one address every five seconds. A program
// that logged in for each of its calls would use up all these verifications, and lock out clients with the correct password.
type loginBackoff struct {
	rejection error // nil unless the password was rejected since the last successful login
	intervals pause.Backoff
	next      time.Time // earliest time of the next login
}

// admit returns nil if a login may be attempted, and otherwise the last rejection.
func (b *loginBackoff) admit(now time.Time) error {
	if b.rejection == nil {
		return nil
	}
	if now.Before(b.next) {
		return b.rejection
	}
	// The attempt counts whatever its result is, because one that times out has also used a verification.
	b.next = now.Add(b.intervals.Next())
	return nil
}

// record notes the result of a login.
func (b *loginBackoff) record(now time.Time, err error) {
	switch {
	case err == nil:
		b.rejection = nil
	case b.rejection == nil && Is(err, rpctypes.ErrAuthFailed):
		b.intervals = pause.Backoff{Min: loginIntervalMin, Max: loginIntervalMax}
		b.rejection, b.next = err, now.Add(b.intervals.Next())
	}
}
