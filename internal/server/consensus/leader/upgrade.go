package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Upgrade raises the format of the state. Up to Required, it does so at once. Beyond that, every member, including
// learners, must support the next format, and a member that does not respond counts as one that does not.
type Upgrade struct {
	Required uint32        // the format that all members are known to support, and that none may hold back
	Interval time.Duration // maximum delay between attempts, and the timeout of each; default 1 s

	View func() *state.View

	// Supported returns the newest format that a member, possibly the leader itself, supports. An error's text is
	// printed after the member's name, as in "NAME runs an earlier version".
	Supported func(ctx context.Context, id state.MemberID) (uint32, error)

	Propose   func(ctx context.Context, command state.Command) error
	Autopilot *Autopilot // publishes why the format cannot be raised; if nil, the reason is only logged
	Log       *slog.Logger
}

// quietIntervals is for how many intervals attempts may fail before the log says why the format
// is not raised: while a cluster starts, members become reachable one by one.
const quietIntervals = 8

// firstRetry is the pause after the first failed attempt. It grows to the interval.
const firstRetry = 10 * time.Millisecond

// Run is the task that raises the format, one step at a time, up to the newest
// one that this version supports.
func (u Upgrade) Run(ctx context.Context, term state.Term) error {
	u.Interval = cmp.Or(u.Interval, time.Second)
	defer u.announce("")
	known := u.View().Format
	began, warned := time.Now(), false
	for {
		// On a slow machine, a format may be raised after the proposal has timed out.
		if now := u.View().Format; now > known {
			u.Log.Info("raised the format of the state", "format", now)
			u.announce("")
			known = now
		}
		if known == state.Format {
			return nil
		}
		err := u.raise(ctx, term)
		if err == nil {
			continue
		}
		waited := time.Since(began)
		if waited >= quietIntervals*u.Interval && ctx.Err() == nil {
			u.announce(fmt.Sprintf("The data stays in format %d, which earlier versions can read, although this version has format %d: %s", u.View().Format, state.Format, strings.ReplaceAll(err.Error(), "\n", "; ")))
			if !warned {
				u.Log.Warn("the data format is not upgraded until all members run a version that supports the next one", "format", u.View().Format, "error", err)
			}
			warned = true
		}
		if !pause.For(ctx, min(firstRetry+waited/4, u.Interval)) {
			return ctx.Err()
		}
	}
}

func (u Upgrade) announce(text string) {
	if u.Autopilot != nil {
		u.Autopilot.plan(RaiseFormat, 0, text)
	}
}

// raise raises the format by one step if that is required, or all members support it. The command lists the members,
// and is refused if another one was added in the meantime.
func (u Upgrade) raise(ctx context.Context, term state.Term) error {
	ctx, cancel := context.WithTimeout(ctx, u.Interval)
	defer cancel()
	view := u.View()
	q := state.FormatRequest{Format: view.Format + 1}
	members := view.Members()
	errs := make([]error, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		q.Members = append(q.Members, m.ID)
		if q.Format <= u.Required {
			continue
		}
		calls.Go(func() {
			newest, err := u.Supported(ctx, m.ID)
			if err == nil && newest < q.Format {
				err = errors.New("runs an earlier version")
			}
			if err != nil && m.Name == "" {
				err = errors.New("has never started")
			}
			if err != nil {
				errs[i] = fmt.Errorf("%s %w", nameOf(view, m.ID), err)
			}
		})
	}
	calls.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return u.Propose(ctx, state.Command{Kind: state.RaiseFormat, Term: term, Encoded: q.Append(nil)})
}
