package leader

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestPressure(t *testing.T) {
	var p pressure
	now := time.Unix(1e9, 0)
	for i, step := range []struct {
		used     int // percent of the quota
		refusing bool
		want     bool
	}{
		{50, false, false},
		{94, false, false},
		{95, false, true},
		{95, false, false}, // giving up history has not helped: there is little
		{96, false, true},
		{60, false, false},
		{95, false, true},
		{94, true, false}, // the versions are still being removed
	} {
		if got := p.observe(now, float64(step.used)/100, step.refusing); got != step.want {
			t.Errorf("step %d: %v", i, got)
		}
	}
	if !p.observe(now.Add(giveUpPause), 0.94, true) {
		t.Error("writes are refused, but history is kept")
	}
}

func TestClearBelow(t *testing.T) {
	for _, test := range []struct{ quota, request, want int64 }{
		{1000, 1, 900},
		{1000, 100, 800}, // values are large
		{1000, 5000, 500},
	} {
		if got := clearBelow(test.quota, test.request); got != test.want {
			t.Errorf("%+v: %d", test, got)
		}
	}
}

// spaceTest is a cluster of one whose store has any size.
type spaceTest struct {
	*cluster
	size      atomic.Int64
	diskFull  atomic.Bool // of the only member
	missing   atomic.Bool // it would not matter if others answered
	autopilot *Autopilot
}

// run lets a leader watch the size until the returned function is called.
func (s *spaceTest) run(t *testing.T, settings AutopilotSettings) (stop func()) {
	s.autopilot = NewAutopilot(nil)
	s.autopilot.View, s.autopilot.Propose, s.autopilot.Log = s.machine.View, s.proposeOwn, slog.New(slog.DiscardHandler)
	s.autopilot.Set(settings)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	quota := func(context.Context, state.MemberID) (quota, size int64) { return 0, 0 }
	full := func(context.Context) ([]state.MemberID, bool) {
		if s.diskFull.Load() {
			return []state.MemberID{1}, !s.missing.Load()
		}
		return nil, false
	}
	go func() {
		ended <- Space{Autopilot: s.autopilot, Size: s.size.Load, Quota: quota, FullDisks: full}.Run(ctx, s.term)
	}()
	return func() { cancel(); <-ended }
}

// proposeOwn proposes a command of the leader itself.
func (s *spaceTest) proposeOwn(ctx context.Context, command state.Command) error {
	command.Principal = state.Cluster
	return s.propose(ctx, command)
}

func (s *spaceTest) do(t *testing.T, command state.Command) {
	t.Helper()
	if err := s.propose(t.Context(), command); err != nil {
		t.Fatal(err)
	}
}

func (s *spaceTest) write(t *testing.T, n int) {
	t.Helper()
	for range n {
		s.do(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("k")}})
	}
	time.Sleep(time.Millisecond)
	s.do(t, state.Command{Kind: state.Timestamp, Request: &commandpb.TimestampRequest{Time: time.Now().UnixMilli()}})
}

// Nothing shortens the history unless the operator has chosen that.
func TestSpace_KeepsHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &spaceTest{cluster: newCluster(t, 1)}
		s.raiseFormat()
		compactedAt := func(used int64, want state.Revision) {
			t.Helper()
			s.size.Store(used)
			time.Sleep(1500 * time.Millisecond)
			if at := s.machine.View().Compacted; at != want {
				t.Errorf("compacted at %d, want %d", at, want)
			}
		}
		s.write(t, 99)
		time.Sleep(keptHistory)
		s.write(t, 100)

		stop := s.run(t, AutopilotSettings{QuotaBytes: 1000})
		for _, used := range []int64{800, 880, 950, 999, 1100} {
			compactedAt(used, -1)
		}
		stop()

		stop = s.run(t, AutopilotSettings{QuotaBytes: 1000, GiveUpHistory: true})
		compactedAt(940, -1)
		if plans := s.autopilot.Plans(); len(plans) != 1 {
			t.Errorf("plans: %v", plans)
		}
		compactedAt(960, 100)
		compactedAt(999, 100) // the rest is recent
		s.autopilot.Set(AutopilotSettings{QuotaBytes: 1000, GiveUpHistory: true, Off: true})
		time.Sleep(keptHistory)
		s.write(t, 1)
		compactedAt(500, 100)
		compactedAt(990, 100)
		stop()
	})
}

// The cause of an alarm is known after a change of leader, and what ends it is space.
func TestSpace_ClearsOwnAlarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &spaceTest{cluster: newCluster(t, 1)}
		s.raiseFormat()
		alarm := func(by state.Principal, action pb.AlarmRequest_AlarmAction) {
			t.Helper()
			s.do(t, state.Command{Kind: state.Alarm, Principal: by, Request: &pb.AlarmRequest{Action: action, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}})
		}
		alarmed := func(settings AutopilotSettings, used int64, want bool) {
			t.Helper()
			s.size.Store(used)
			stop := s.run(t, settings)
			time.Sleep(time.Minute)
			stop()
			if got := s.machine.View().Alarmed(pb.AlarmType_NOSPACE); got != want {
				t.Errorf("%d used of %d: alarmed: %v", used, settings.QuotaBytes, got)
			}
		}
		settings := AutopilotSettings{QuotaBytes: 1000, RequestBytesMax: 100}

		alarm(state.Cluster, pb.AlarmRequest_ACTIVATE)
		alarmed(settings, 999, true)
		alarmed(settings, 850, true) // another large value would raise it again
		alarmed(settings, 700, false)

		alarm(state.Cluster, pb.AlarmRequest_ACTIVATE)
		alarmed(AutopilotSettings{QuotaBytes: 4000}, 999, false)

		alarm(state.Principal{}, pb.AlarmRequest_ACTIVATE)
		alarmed(settings, 999, true)
		alarmed(settings, 0, true)
		alarm(state.Principal{}, pb.AlarmRequest_DEACTIVATE)
		alarmed(settings, 0, false)
	})
}

// Writes are refused before the disks are full, and as long as they are, also by the next leader.
func TestSpace_OfDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &spaceTest{cluster: newCluster(t, 1)}
		s.raiseFormat()
		s.size.Store(100)
		settings := AutopilotSettings{QuotaBytes: 1000}
		stop := s.run(t, settings)
		for _, full := range []bool{false, true, false, true} {
			s.diskFull.Store(full)
			time.Sleep(5 * time.Second)
			if got := s.machine.View().Alarmed(pb.AlarmType_NOSPACE); got != full {
				t.Errorf("almost full: %v, alarmed: %v", full, got)
			}
		}
		stop()

		stop = s.run(t, settings)
		defer stop()
		for _, step := range []struct {
			story                  string
			full, missing, alarmed bool
			used                   int64
			after                  time.Duration
		}{
			{"the next leader", true, false, true, 100, 5 * time.Second},
			{"there is space, and much of the quota is used", false, false, false, 940, 5 * time.Second},
			{"another member is restarted", true, true, false, 100, 20 * time.Second},
			{"it is back", false, false, false, 100, 20 * time.Second},
			{"another member is lost", true, true, true, 100, 40 * time.Second},
		} {
			s.diskFull.Store(step.full)
			s.missing.Store(step.missing)
			s.size.Store(step.used)
			time.Sleep(step.after)
			if got := s.machine.View().Alarmed(pb.AlarmType_NOSPACE); got != step.alarmed {
				t.Errorf("%s: alarmed: %v", step.story, got)
			}
		}
	})
}
