package api

import (
	"context"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// publishTimeout is how long a login waits for the publication of a new token key.
const publishTimeout = 3 * time.Second

// publishApplyWait is how long a login waits for an apply in progress. The key is still published after that
// apply.
const publishApplyWait = 300 * time.Millisecond

// publishTokenKey lets all members verify the tokens of this one.
func (a *API) publishTokenKey(public []byte, created time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), publishTimeout)
	defer cancel()
	before := a.backend.Status()
	defer time.AfterFunc(publishApplyWait, func() {
		if before.Applied < before.Committed && a.backend.Status().Applied == before.Applied {
			cancel()
		}
	}).Stop()
	change := &commandpb.AuthChange{Op: commandpb.AuthChange_ADD_PUBLIC_KEY, Key: public, Created: created.Unix()}
	q := &commandpb.AuthRequest{Changes: []*commandpb.AuthChange{change}}
	command, err := state.Command{Kind: state.Auth, Principal: state.Cluster, Request: q}.Append(nil)
	var out state.Outcome
	if err == nil {
		out, err = a.backend.Propose(ctx, command)
	}
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	if err != nil {
		a.options.Logger.Warn("only this member accepts new tokens, until it can publish their key", "error", err)
	}
}
