package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// compactions runs a Compaction in term 5 for a duration, puts a key at the end
// of each step, and returns the time and revision of each compaction.
func compactions(t *testing.T, c Compaction, step, long time.Duration, fails func(at time.Duration) bool) (done []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		cluster := newCluster(t, 1)
		cluster.raiseFormat()
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), long+time.Second)
		defer cancel()
		c.View, c.Log = cluster.machine.View, slog.New(slog.DiscardHandler)
		c.Propose = func(ctx context.Context, command state.Command) error {
			at := time.Since(began)
			if fails != nil && fails(at) {
				return fault.NoLeader
			}
			done = append(done, fmt.Sprint(at, " at ", command.Request.(*pb.CompactionRequest).Revision))
			return cluster.propose(ctx, command)
		}
		ended := make(chan error)
		go func() { ended <- c.Run(ctx, 5) }()
		synctest.Wait()
		for time.Since(began)+step <= long {
			time.Sleep(step)
			synctest.Wait() // the task sees the end of the step before the put
			put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("k")}}
			stamp := state.Command{Kind: state.Timestamp, Request: &commandpb.TimestampRequest{Time: time.Now().UnixMilli() + 1}}
			if err := errors.Join(cluster.propose(ctx, put), cluster.propose(ctx, stamp)); err != nil {
				t.Error(err)
			}
		}
		<-ended
	})
	return done
}

// Step n ends with revision n+1.
func TestCompaction_ByAge(t *testing.T) {
	for _, test := range []struct {
		what         string
		period, step time.Duration
		long         time.Duration
		fails        func(time.Duration) bool
		want         []string
	}{
		{"a period below an hour is also the interval", 10 * time.Minute, time.Minute, 35 * time.Minute, nil,
			// After ten minutes only the first revision is that old.
			[]string{"20m0s at 10", "30m0s at 20"}},
		{"a longer period has an interval of an hour", 2 * time.Hour, 6 * time.Minute, 5 * time.Hour, nil,
			[]string{"3h0m0s at 10", "4h0m0s at 20", "5h0m0s at 30"}},
		{"a failure is retried soon", 10 * time.Minute, time.Minute, 31 * time.Minute,
			func(at time.Duration) bool { return at < 23*time.Minute },
			[]string{"23m0s at 13"}},
		{"no new revision", 10 * time.Minute, time.Hour, 59 * time.Minute, nil, nil},
	} {
		t.Run(test.what, func(t *testing.T) {
			got := compactions(t, Compaction{Period: test.period}, test.step, test.long, test.fails)
			if !slices.Equal(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestCompaction_IsRefusedInALaterTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.term = 6
		for range 9 {
			if err := c.propose(t.Context(), state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("k")}}); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_ = Compaction{Revisions: 1, View: c.machine.View, Propose: c.propose, Log: slog.New(slog.DiscardHandler)}.Run(ctx, 5)
		if at := c.machine.View().Compacted; at != -1 {
			t.Errorf("compacted at %d", at)
		}
	})
}

func TestCompaction_ByRevisions(t *testing.T) {
	got := compactions(t, Compaction{Revisions: 8}, time.Minute, 21*time.Minute, nil)
	want := []string{"10m0s at 2", "15m0s at 7", "20m0s at 12"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// shortTerms runs a task in terms of a minute. Each term adds a revision, with a timestamp of a clock that is ahead.
func shortTerms(t *testing.T, c *cluster, task Task, terms int, ahead time.Duration) {
	for range terms {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		_ = task(ctx, c.term)
		cancel()
		put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("k")}}
		stamp := state.Command{Kind: state.Timestamp, Request: &commandpb.TimestampRequest{Time: time.Now().Add(ahead).UnixMilli()}}
		if err := errors.Join(c.propose(t.Context(), put), c.propose(t.Context(), stamp)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestCompaction_SurvivesElectionsAndWrongClocks(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, task := range []Compaction{{Period: 10 * time.Minute}, {Revisions: 10}} {
		for _, ahead := range []time.Duration{0, year, -year} {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1)
				c.raiseFormat()
				task.View, task.Propose, task.Log = c.machine.View, c.propose, slog.New(slog.DiscardHandler)
				shortTerms(t, c, task.Run, 30, 0)
				shortTerms(t, c, task.Run, 1, ahead)
				for minute := range 60 {
					shortTerms(t, c, task.Run, 1, 0)
					if v := c.machine.View(); v.Revision-v.Compacted < 10 || v.Revision-v.Compacted > 25 {
						t.Fatalf("retention %v, %d minutes after an error of %v: revision %d, compacted at %d",
							task.Period, minute, ahead, v.Revision, v.Compacted)
					}
				}
			})
		}
	}
}

func TestCompaction_DistrustsTheClockOfANewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.raiseFormat()
		task := Compaction{Period: time.Hour, View: c.machine.View, Propose: c.propose, Log: slog.New(slog.DiscardHandler)}
		shortTerms(t, c, task.Run, 30, 0)
		if at, err := task.overdue(time.Now().AddDate(1, 0, 0), time.Hour); at != 0 || err != nil {
			t.Errorf("it compacts at %d: %v", at, err)
		}
	})
}
