//go:build process

package sim

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// TestWrongClockSeeds lets the leader record times that are a year ahead or behind for two seconds, and then kills it.
// All members must find the right revisions for the times before and after that.
func TestWrongClockSeeds(t *testing.T) {
	epoch := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	runFewSeeds(t, func(w *world) {
		w.calm(20 * time.Second)
		want := map[int64]state.Revision{} // by time
		for second := time.Duration(4); second <= 16; second++ {
			now := epoch.Add(second * time.Second)
			if second == 7 || second == 8 {
				now = now.AddDate(int(w.seed/2%2)*2-1, 0, 0)
			}
			w.after(second*time.Second, func() {
				m := w.nemesis.leader()
				if m == nil || !m.up {
					return
				}
				if second == 11 {
					m.end(false)
					m.start()
					return
				}
				m.startCoroutine(func() {
					q := &commandpb.TimestampRequest{Time: now.UnixMilli()}
					err := m.recordEvent(m.ctx, state.Command{Kind: state.Timestamp, Term: m.leadingTerm, Request: q})
					besideError := second >= 6 && second <= 8
					if err == nil && !besideError {
						_, want[q.Time] = m.state.View().Timestamp()
					}
				})
			})
		}
		w.after(w.traffic, func() {
			if len(want) < 4 {
				w.fail("only %d times were recorded", len(want))
			}
			for _, m := range w.membership() {
				if m.witness {
					continue
				}
				clock := state.Clock{View: m.state.View(), Now: epoch.Add(w.traffic).UnixMilli()}
				for at, revision := range want {
					earliest, latest, err := clock.RevisionsAt(at)
					right := err == nil && earliest == revision && latest == revision
					if !right && revision >= clock.View.Compacted {
						w.fail("%v finds revisions %d to %d instead of %d: %v", m, earliest, latest, revision, err)
					}
				}
			}
		})
	})
}
