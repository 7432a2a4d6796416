package leader

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Members are upgraded one after the other, the learner last.
func TestUpgrade_WaitsForAllMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var upgraded atomic.Int64
		supported := func(ctx context.Context, id state.MemberID) (uint32, error) {
			switch {
			case int64(id) <= upgraded.Load():
				return state.Format, nil
			case id == 3: // it is down
				<-ctx.Done()
				return 0, ctx.Err()
			case id == 4:
				return 1, nil
			}
			return 0, errors.New("unknown call")
		}
		autopilot := NewAutopilot(nil)
		done := make(chan error, 1)
		go func() {
			done <- Upgrade{View: c.machine.View, Supported: supported, Propose: c.propose, Autopilot: autopilot, Log: slog.New(slog.DiscardHandler)}.Run(t.Context(), c.term)
		}()
		for ; upgraded.Load() < 4; upgraded.Add(1) {
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if format := c.machine.View().Format; format != 1 {
				t.Errorf("%d of 4 members are upgraded, and the format is %d", upgraded.Load(), format)
			}
			if plans := autopilot.Plans(); len(plans) != 1 || !strings.Contains(plans[0].Text, "4 has never started") {
				t.Errorf("announced: %v", plans)
			}
		}
		if err := <-done; err != nil || c.machine.View().Format != state.Format {
			t.Error(c.machine.View().Format, err)
		}
		if plans := autopilot.Plans(); len(plans) != 0 {
			t.Errorf("announced after the upgrade: %v", plans)
		}
	})
}

func TestUpgrade_AsksNoMemberUpToTheRequiredFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const required = 5
		c := newCluster(t, 3)
		silent := func(context.Context, state.MemberID) (uint32, error) { return 0, errors.New("does not respond") }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		u := Upgrade{Required: required, View: c.machine.View, Supported: silent, Propose: c.propose, Log: slog.New(slog.DiscardHandler)}
		if err := u.Run(ctx, c.term); !errors.Is(err, context.DeadlineExceeded) || c.machine.View().Format != required {
			t.Errorf("format %d and %v, want format %d", c.machine.View().Format, err, required)
		}
	})
}

// A member of an old version is added while the others answer.
func TestUpgrade_IsRefusedIfAMemberWasAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		add := state.Command{Kind: state.MemberAdd, Request: &commandpb.MemberAddRequest{ID: 9, PeerURLs: []string{"http://9"}}}
		supported := func(ctx context.Context, id state.MemberID) (uint32, error) {
			if id == 9 {
				return 0, errors.New("unknown call")
			}
			if _, added := c.machine.View().Member(9); id == 1 && !added {
				return state.Format, c.propose(ctx, add)
			}
			return state.Format, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := Upgrade{View: c.machine.View, Supported: supported, Propose: c.propose, Log: slog.New(slog.DiscardHandler)}.Run(ctx, c.term)
		if _, added := c.machine.View().Member(9); !added || !errors.Is(err, context.DeadlineExceeded) || c.machine.View().Format != 1 {
			t.Error(added, c.machine.View().Format, err)
		}
	})
}
