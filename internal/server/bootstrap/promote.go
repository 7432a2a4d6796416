package bootstrap

import (
	"context"
	"log/slog"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

const promoteInterval = 200 * time.Millisecond

// PromoteOptions configures Promote. The fields have no defaults.
type PromoteOptions struct {
	ID      state.MemberID // this member's ID
	View    func() *state.View
	Learner func() bool // reports whether this member still acts as a learner
	Members api.Members
	Timeout time.Duration // limits one attempt
	Logger  *slog.Logger
}

// Promote requests this member's promotion until it is a voter or ctx ends. The
// leader refuses as long as the member lacks data.
func Promote(ctx context.Context, o PromoteOptions) {
	logged := ""
	for ctx.Err() == nil {
		if m, ok := o.View().Member(o.ID); !ok || !m.Learner {
			break
		}
		attempt, cancel := context.WithTimeout(ctx, o.Timeout)
		err := o.Members.Promote(attempt, o.ID)
		cancel()
		if err == nil {
			o.Logger.Info("this member is a voter now")
			break
		}
		if fault.Of(err) != fault.LearnerNotReady && err.Error() != logged && ctx.Err() == nil {
			logged = err.Error()
			o.Logger.Warn("still waiting to become a voter", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(promoteInterval):
		}
	}
	for ctx.Err() == nil && o.Learner() { // wait until this member has applied the promotion too
		time.Sleep(time.Millisecond)
	}
}
