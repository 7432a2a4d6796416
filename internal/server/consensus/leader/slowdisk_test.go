package leader

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/server/consensus/successor"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestFasterMember(t *testing.T) {
	ms := func(all ...int) (means []successor.Candidate) {
		for i, n := range all {
			c := successor.Candidate{ID: uint64(i + 1)}
			c.Disk = diskBetween(Syncs{}, Syncs{Count: uint64(min(n, 1) * 1000), Seconds: float64(n)})
			means = append(means, c)
		}
		return means
	}
	for _, test := range []struct {
		what  string
		means []successor.Candidate
		want  state.MemberID
	}{
		{"fast", ms(2, 1, 1), 0},
		{"much slower than the others, but fast enough", ms(4, 1, 1), 0},
		{"several times slower", ms(10, 2, 2), 2},
		{"slow", ms(200, 20, 10), 3},
		{"all are slow", ms(200, 190, 60), 0},
		{"nothing is known of the others", ms(200, 0), 0},
		{"equal ones", ms(200, 10, 10), 2},
		{"no syncs", ms(0, 10), 0},
	} {
		if got := fasterMember(test.means, 1); got != test.want {
			t.Errorf("%s: member %d, want %d", test.what, got, test.want)
		}
	}
}

// disks simulates members whose disks need a certain time for each sync.
type disks struct {
	*cluster
	took  map[state.MemberID]time.Duration
	moves []string
	began time.Time
}

func (d *disks) lead(t *testing.T, self state.MemberID, long time.Duration) {
	a := NewAutopilot(nil)
	a.View, a.Propose, a.Log = d.machine.View, d.propose, slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), long)
	defer cancel()
	h := &Handover{
		Autopilot: a, Self: self, Tick: readingInterval,
		Voters: func(context.Context) (all []Voter) {
			passed := time.Since(d.began)
			for id, took := range d.took {
				all = append(all, Voter{ID: id, CaughtUp: true, Syncs: Syncs{Count: uint64(passed / took), Seconds: passed.Seconds()}})
			}
			return all
		},
		Transfer: func(_ context.Context, to state.MemberID) error {
			d.moves = append(d.moves, fmt.Sprint(time.Since(d.began), " to ", to))
			return nil
		},
	}
	_ = h.Run(ctx, d.term)
}

func TestSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disks{cluster: newCluster(t, 3), took: map[state.MemberID]time.Duration{1: time.Millisecond, 2: time.Millisecond}, began: time.Now()}
		d.raiseFormat()
		expect := func(what string, moves ...string) {
			t.Helper()
			if fmt.Sprint(d.moves) != fmt.Sprint(moves) {
				t.Errorf("%s: moved %v, want %v", what, d.moves, moves)
			}
			d.moves = nil
		}
		d.lead(t, 1, 10*time.Minute)
		expect("fast disks")

		d.took[1] = 500 * time.Millisecond
		d.lead(t, 1, 50*time.Second)
		expect("slow for a short time")
		d.lead(t, 1, 10*time.Minute)
		expect("slow", "12m0s to 2")

		// Now the other disk is slow, perhaps because that member leads.
		d.took[1], d.took[2] = time.Millisecond, 500*time.Millisecond
		d.lead(t, 2, 50*time.Minute)
		expect("soon after a move")
		d.lead(t, 2, 20*time.Minute)
		expect("an hour after a move", "1h12m50s to 1")

		// A leader whose clock was wrong has recorded the last move.
		wrong := NewAutopilot(nil)
		wrong.View, wrong.Propose, wrong.Clock = d.machine.View, d.propose, wrongClock{systemClock{}}
		if err := wrong.record(t.Context(), d.term, MoveLeader, "", ""); err != nil {
			t.Fatal(err)
		}
		d.took[1], d.took[2] = 500*time.Millisecond, time.Millisecond
		began := time.Since(d.began)
		d.lead(t, 1, 10*time.Minute)
		expect("after a move in the far future", fmt.Sprint(began+70*time.Second, " to 2"))
	})
}

// wrongClock is ahead by a year.
type wrongClock struct{ Clock }

func (c wrongClock) Now() time.Time { return c.Clock.Now().AddDate(1, 0, 0) }
