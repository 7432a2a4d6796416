package leader

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// TokenKeys replaces the key that signs the tokens of logins once it is old. Earlier keys
// stay valid for a while, so that clients do not notice.
type TokenKeys struct {
	View    func() *state.View
	Propose func(ctx context.Context, command state.Command) error
	Log     *slog.Logger
}

const (
	tokenKeyAge      = 24 * time.Hour
	tokenKeyInterval = time.Second // time between checks; logins fail until the first key exists
	tokenKeyBytes    = 32
)

// Run is the task that replaces the keys.
func (k TokenKeys) Run(ctx context.Context, term state.Term) error {
	ticker := time.NewTicker(tokenKeyInterval)
	defer ticker.Stop()
	for {
		var err error
		if view := k.View(); !view.SupportsPublicTokenKeys() {
			// After a restore, or when the users of a followed cluster arrive, there is no key.
			err = k.replace(ctx, term, time.Now())
		} else if q := view.DropTokenKeys(isExpired(view, time.Now())); q != nil {
			err = k.Propose(ctx, state.Command{Kind: state.Auth, Term: term, Request: q})
		}
		if err != nil && ctx.Err() == nil {
			k.Log.Warn("could not replace the key that signs tokens", "error", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

func (k TokenKeys) replace(ctx context.Context, term state.Term, now time.Time) error {
	users := k.View().Users()
	keys := users.TokenKeys()
	if !users.Enabled() || (len(keys) > 0 && isCurrent(keys[0], now)) {
		return nil
	}
	secret := make([]byte, tokenKeyBytes)
	rand.Read(secret)
	return k.Propose(ctx, state.Command{Kind: state.Auth, Term: term, Request: &commandpb.AuthRequest{
		Changes: []*commandpb.AuthChange{{Op: commandpb.AuthChange_ADD_TOKEN_KEY, Secret: secret, Created: now.Unix()}},
	}})
}

// isExpired returns a predicate for the token keys to drop in a cluster whose members sign with their own keys. A
// shared secret key is dropped as soon as there is a witness, which could read it in the log. Other keys last three
// days. Age is checked only once an hour, so that a member with a wrong clock does not lose each new key at once.
func isExpired(view *state.View, now time.Time) func(state.TokenKey) bool {
	_, witness := view.Witness()
	due := untilScheduled(now, time.Hour) <= 2*tokenKeyInterval // two checks, in case one is late
	return func(key state.TokenKey) bool {
		return (witness && !key.Public) || (due && now.Sub(time.Unix(key.Created, 0)).Abs() > 3*tokenKeyAge)
	}
}

// isCurrent reports whether a key should still sign tokens. A key dated far in the future was
// created by a wrong clock, and is replaced as well.
func isCurrent(key state.TokenKey, now time.Time) bool {
	return now.Sub(time.Unix(key.Created, 0)).Abs() < tokenKeyAge
}
