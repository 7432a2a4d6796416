package leader

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestTimeline_RecordsTimesAndEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		do := func(command state.Command) {
			t.Helper()
			if err := c.propose(t.Context(), command); err != nil {
				t.Fatal(err)
			}
		}
		c.raiseFormat()
		var proposals, asked atomic.Int64
		var silent, broken atomic.Bool
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() {
			done <- Timeline{
				Self: 1, View: c.machine.View, Log: slog.New(slog.DiscardHandler),
				Reachable: func(id state.MemberID) bool { return id != 3 || !silent.Load() },
				Leaderless: func(context.Context, state.Term) time.Duration {
					if asked.Add(1) == 1 {
						return 0 // not known yet
					}
					return 63 * time.Second
				},
				Propose: func(ctx context.Context, command state.Command) error {
					if broken.Load() {
						return errors.New("no quorum")
					}
					proposals.Add(1)
					return c.propose(ctx, command)
				},
			}.Run(ctx, c.term)
		}()
		wait := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
		}

		wait(1500 * time.Millisecond)
		do(state.Command{Kind: state.Publish, Request: &pb.Member{ID: 3, Name: "m3"}})
		do(state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}})
		put := time.Now().UnixMilli()
		wait(time.Second)
		if at, _, err := c.machine.View().TimeOf(2); err != nil || at < put || at > put+1000 {
			t.Errorf("revision 2 was made at %d, its time is %d: %v", put, at, err)
		}

		before := proposals.Load()
		wait(time.Hour)
		if n := proposals.Load() - before; n != 0 {
			t.Errorf("%d proposals in an idle hour", n)
		}

		silent.Store(true)
		broken.Store(true)
		wait(10 * time.Second)
		broken.Store(false)
		wait(time.Second)
		silent.Store(false)
		wait(time.Second)
		do(state.Command{Kind: state.Alarm, Request: &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 3, Alarm: pb.AlarmType_NOSPACE}})
		wait(time.Second)
		do(state.Command{Kind: state.Alarm, Request: &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 3, Alarm: pb.AlarmType_NOSPACE}})
		do(state.Command{Kind: state.MemberRemove, Request: &pb.MemberRemoveRequest{ID: 3}})
		wait(time.Second)

		var titles []string
		for _, e := range c.machine.View().ClusterEvents() {
			titles = append(titles, e.Title)
		}
		want := []string{
			"1 is the leader", "1m3s without a leader", "m3 has joined", "m3 does not answer", "m3 answers again",
			"Alarm NOSPACE of m3", "m3 was removed", "Alarm NOSPACE of m3 was cleared",
		}
		if !slices.Equal(titles, want) {
			t.Errorf("events:\ngot  %q\nwant %q", titles, want)
		}
		cancel()
		<-done
	})
}

func TestTimeline_ReportsAReturnAfterALeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.raiseFormat()
		publish := state.Command{Kind: state.Publish, Request: &pb.Member{ID: 3, Name: "m3"}}
		if err := c.propose(t.Context(), publish); err != nil {
			t.Fatal(err)
		}
		for _, reachable := range []bool{false, false, true, true} { // each run is that of another leader
			timeline := Timeline{
				Self: 1, View: c.machine.View, Propose: c.propose, Log: slog.New(slog.DiscardHandler),
				Reachable:  func(state.MemberID) bool { return reachable },
				Leaderless: func(context.Context, state.Term) time.Duration { return 0 },
			}
			ctx, cancel := context.WithTimeout(t.Context(), 7500*time.Millisecond)
			if err := timeline.Run(ctx, c.term); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			cancel()
		}
		var titles []string
		for _, e := range c.machine.View().ClusterEvents() {
			if e.Kind == "member" {
				titles = append(titles, e.Title)
			}
		}
		if want := []string{"m3 has joined", "m3 does not answer", "m3 answers again"}; !slices.Equal(titles, want) {
			t.Errorf("events: got %q, want %q", titles, want)
		}
	})
}

func TestTimeline_ReportsInitialMembersOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.raiseFormat()
		publish := state.Command{Kind: state.Publish, Request: &pb.Member{ID: 1, Name: "m1"}}
		if err := c.propose(t.Context(), publish); err != nil {
			t.Fatal(err)
		}
		timeline := Timeline{
			Self: 1, View: c.machine.View, Propose: c.propose, Log: slog.New(slog.DiscardHandler),
			Reachable:  func(state.MemberID) bool { return true },
			Leaderless: func(context.Context, state.Term) time.Duration { return 0 },
		}
		for range 2 { // the second run is that of a later leader
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			if err := timeline.Run(ctx, c.term); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			cancel()
		}

		var titles []string
		for _, e := range c.machine.View().ClusterEvents() {
			titles = append(titles, e.Title)
		}
		if want := []string{"m1 is the leader", "m1 has joined", "m1 is the leader"}; !slices.Equal(titles, want) {
			t.Errorf("events:\ngot  %q\nwant %q", titles, want)
		}
	})
}
