package leader

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// TestHandover_AnnouncesAMoveAndKeepsIt lets member 1 lead with a slow disk and the highest priority.
func TestHandover_AnnouncesAMoveAndKeepsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := newCluster(t, 3), time.Now()
		c.raiseFormat()
		var moves []string
		took := map[state.MemberID]time.Duration{1: 50 * time.Millisecond, 2: time.Millisecond}
		lead := func(self state.MemberID, long time.Duration, off bool) (plans []Plan) {
			h := &Handover{Autopilot: NewAutopilot(nil), Self: self, Tick: 100 * time.Millisecond}
			h.View, h.Propose, h.Log = c.machine.View, c.propose, slog.New(slog.DiscardHandler)
			h.Set(AutopilotSettings{Off: off})
			ctx, cancel := context.WithTimeout(t.Context(), long+time.Millisecond)
			defer cancel()
			h.Voters = func(context.Context) (all []Voter) {
				plans = h.Plans()
				for _, id := range []state.MemberID{1, 2} {
					syncs := Syncs{Count: uint64(time.Since(began) / (100 * time.Millisecond))}
					syncs.Seconds = float64(syncs.Count) * took[id].Seconds()
					all = append(all, Voter{ID: id, Priority: -int(id), CaughtUp: true, Syncs: syncs})
				}
				return all
			}
			h.Transfer = func(_ context.Context, to state.MemberID) error {
				moves = append(moves, fmt.Sprint(time.Since(began).Truncate(time.Second), " to ", to))
				cancel()
				return nil
			}
			_ = h.Run(ctx, c.term)
			if left := h.Plans(); len(left) > 0 {
				t.Errorf("plans after the term: %v", left)
			}
			return plans
		}
		if plans := lead(1, 2*time.Minute, true); len(plans) > 0 {
			t.Errorf("plans although the autopilot is off: %v", plans)
		}
		if plans := lead(1, 30*time.Second, false); len(plans) != 1 || plans[0].Action != MoveLeader {
			t.Errorf("plans with a slow disk: %v", plans)
		}
		lead(1, time.Hour, false)
		took[1] = time.Millisecond
		lead(2, 2*time.Hour, false)
		if got, want := fmt.Sprint(moves), "[3m40s to 2 1h3m40s to 1]"; got != want {
			t.Errorf("transfers: %s, want %s", got, want)
		}
	})
}
