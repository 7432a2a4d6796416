package leader

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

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
	spare     *int64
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
	disks := func(context.Context) Disks {
		if s.diskFull.Load() {
			return Disks{Full: []state.MemberID{1}, Urgent: !s.missing.Load()}
		}
		return Disks{Spare: s.spare}
	}
	go func() {
		ended <- Space{Autopilot: s.autopilot, Size: s.size.Load, Swept: s.machine.Swept, Quota: quota, Disks: disks}.Run(ctx, s.term)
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
