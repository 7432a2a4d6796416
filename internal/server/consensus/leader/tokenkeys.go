package leader

import (
	"context"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// TokenKeys drops the keys that verify the tokens of logins once they have expired.
type TokenKeys struct {
	View    func() *state.View
	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

const (
	tokenKeyLifetime = 3 * 24 * time.Hour
	tokenKeyInterval = time.Second // time between checks
)

// Run is the task that drops the keys.
func (k TokenKeys) Run(ctx context.Context, term state.Term) error {
	ticker := time.NewTicker(tokenKeyInterval)
	defer ticker.Stop()
	for {
		view := k.View()
		if q := view.DropTokenKeys(isExpired(view, time.Now())); q != nil {
			if err := k.Propose(ctx, state.Command{Kind: state.Auth, Term: term, Request: q}); err != nil && ctx.Err() == nil {
				k.Log.Warn("could not drop the expired keys of tokens", "error", err)
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// isExpired returns a predicate for the token keys to drop. A shared secret key, which only old data has, is dropped as
// soon as there is a witness, which could read it in the log. Other keys last three days. Age is checked only once an
// hour, so that a member with a wrong clock does not lose each new key at once.
func isExpired(view *state.View, now time.Time) func(state.TokenKey) bool {
	_, witness := view.Witness()
	due := untilScheduled(now, time.Hour) <= 2*tokenKeyInterval // two checks, in case one is late
	return func(key state.TokenKey) bool {
		return (witness && !key.Public) || (due && now.Sub(time.Unix(key.Created, 0)).Abs() > tokenKeyLifetime)
	}
}
