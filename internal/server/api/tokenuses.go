package api

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// callTokenUses asks a member which login tokens are in use.
const callTokenUses = "token-uses"

const (
	tokenUsesPerTTL  = 10                    // how often a member asks the others during the TTL of a token
	tokenUsesTimeout = time.Second           // time limit for the others' responses; also the retry delay
	tokenUsesAtStart = 50 * time.Millisecond // the pause while the member has yet to recover
)

func (a *API) handleTokenUses(context.Context, []byte) ([]byte, error) {
	return a.signed.Uses(time.Now()), nil
}

// collectTokenUses keeps the tokens valid here that clients use on other members, until ctx ends. A member that starts
// asks while it recovers, so that it knows them when it begins to serve. It also frees expired sessions.
func (a *API) collectTokenUses(ctx context.Context) {
	for a.signed != nil && ctx.Err() == nil {
		a.signed.Sweep(time.Now())
		recovery, next := a.backend.Status().Recovery, a.gate.Requests().AuthTokenTTL/tokenUsesPerTTL
		if !a.askForTokenUses(ctx) {
			next = min(next, tokenUsesTimeout)
			if recovery != nil {
				next = tokenUsesAtStart
			}
		}
		select {
		case <-ctx.Done():
		case <-recovery:
		case <-time.After(next):
		}
	}
}

// askForTokenUses asks all other members that serve clients. It returns false if there are some, and none has responded.
func (a *API) askForTokenUses(ctx context.Context) bool {
	view, self := a.backend.View(), a.backend.Status().Member
	if own, _ := view.Member(self); own.Witness || !view.Users().Enabled() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, tokenUsesTimeout)
	defer cancel()
	var (
		wg        sync.WaitGroup
		responded atomic.Bool
	)
	alone, asked := true, time.Now()
	for _, m := range view.Members() {
		if m.ID == self || m.Witness {
			continue
		}
		alone = false
		wg.Go(func() {
			report, err := a.backend.Call(ctx, m.ID, callTokenUses, nil)
			if err == nil && a.signed.AddUses(report, asked) == nil {
				responded.Store(true)
			}
		})
	}
	wg.Wait()
	return alone || responded.Load()
}
