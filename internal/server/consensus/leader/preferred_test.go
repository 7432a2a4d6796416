package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestPreferredVoter(t *testing.T) {
	ready := Voter{ID: 2, Priority: 5, CaughtUp: true, Synced: 8}
	slow, behind, equal, low := ready, ready, ready, ready
	slow.Syncs = Syncs{Count: 10, Seconds: 2}
	behind.CaughtUp = false
	equal.Priority, low.Priority = 3, 1
	for _, test := range []struct {
		what        string
		before, now Voter
		want        state.MemberID
	}{
		{"ready", ready, ready, 2},
		{"just back", Voter{}, ready, 0},
		{"a slow disk", ready, slow, 0},
		{"behind", ready, behind, 0},
		{"the same priority", equal, equal, 0},
		{"a lower priority", low, low, 0},
	} {
		leader := Voter{ID: 1, Priority: 3}
		before := []Voter{leader, test.before}
		now := []Voter{leader, test.now}
		if got := preferredVoter(candidates(now, [][]Voter{before}, 1), leader); got != test.want {
			t.Errorf("%s: member %d, want %d", test.what, got, test.want)
		}
	}
}

func TestPreferred_WaitsLongerAfterEachLoss(t *testing.T) {
	for losses, want := range []time.Duration{4, 4, 13, 49, 193, 769, 769} {
		synctest.Test(t, func(t *testing.T) {
			a := NewAutopilot(nil)
			a.View, a.Log = newCluster(t, 3).machine.View, slog.New(slog.DiscardHandler)
			began := time.Now()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			h := &Handover{
				Autopilot: a, Self: 1, Tick: readingInterval,
				Voters: func(context.Context) []Voter {
					return []Voter{{ID: 1}, {ID: 2, Priority: 1, CaughtUp: true, Losses: losses}}
				},
				Transfer: func(context.Context, state.MemberID) error { cancel(); return nil },
			}
			_ = h.Run(ctx, 1)
			if got := time.Since(began); got != want*time.Second {
				t.Errorf("%d losses: leadership returned after %v, want %v", losses, got, want*time.Second)
			}
		})
	}
}

func TestPreferred_ReturnsLeadershipWithinTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewAutopilot(nil)
		a.View, a.Log = newCluster(t, 3).machine.View, slog.New(slog.DiscardHandler)
		began := time.Now()
		var moves []string
		failure := errors.New("timeout")
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		h := &Handover{
			Autopilot: a, Self: 1, Tick: readingInterval,
			Voters: func(context.Context) []Voter {
				all := []Voter{{ID: 1}, {ID: 3, Priority: 1, CaughtUp: true}}
				if time.Since(began) >= 20*time.Second {
					all = append(all, Voter{ID: 2, Priority: 2, CaughtUp: true})
				}
				return all[:1+min(2, int(time.Since(began)/(10*time.Second)))]
			},
			Transfer: func(_ context.Context, to state.MemberID) error {
				moves = append(moves, fmt.Sprint(time.Since(began), " to ", to))
				return failure
			},
		}
		_ = h.Run(ctx, 1)
		if got, want := fmt.Sprint(moves), "[13s to 3 1m16s to 2]"; got != want {
			t.Errorf("transfers: %s, want %s", got, want)
		}
	})
}
