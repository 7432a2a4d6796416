package gate

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// alone is a backend that applies proposals at once.
type alone struct {
	Backend
	machine *state.Machine
	self    state.MemberID
}

func (a *alone) View() *state.View           { return a.machine.View() }
func (a *alone) Size() (int64, int64)        { return a.machine.Size() }
func (a *alone) Status() memberinfo.Status   { return memberinfo.Status{Member: a.self, Leader: a.self} }
func (*alone) Barrier(context.Context) error { return nil }

func (a *alone) Propose(_ context.Context, command []byte) (state.Outcome, error) {
	applied, _ := a.machine.Applied()
	outcomes, err := a.machine.Apply([]state.Entry{{Index: applied + 1, Term: 1, Commands: [][]byte{command}, NeedsOutcomes: true}})
	if err != nil {
		return state.Outcome{}, err
	}
	return outcomes[0], nil
}

// TestCorruptAlarm_StopsOnlyTheNamedMember checks which requests member 1 of 2 serves
// while there is an alarm.
func TestCorruptAlarm_StopsOnlyTheNamedMember(t *testing.T) {
	machine, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	defer machine.Close()
	err = machine.Bootstrap(state.Genesis{Cluster: 1, Index: 1, Term: 1, Members: []state.Member{
		{ID: 1, PeerURLs: []string{"http://1"}}, {ID: 2, PeerURLs: []string{"http://2"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	g := New(Options{
		Requests: config.Requests{MaxRequestBytes: 1 << 20, QuotaBackendBytes: -1}, Timeout: 1 << 40,
	}, &alone{machine: machine, self: 1})

	ctx := t.Context()
	put := &pb.PutRequest{Key: []byte("k")}
	do := map[string]func() error{
		"get":    func() error { return g.Admission.enterUnary(ctx, &pb.RangeRequest{Serializable: true}) },
		"watch":  func() error { return g.Admission.enterStream(ctx, pb.Watch_Watch_FullMethodName) },
		"status": func() error { return g.Admission.enterUnary(ctx, &pb.StatusRequest{}) },
		"alarms": func() error { return g.Admission.enterUnary(ctx, &pb.AlarmRequest{}) },
		"put": func() error {
			if err := g.Admission.enterUnary(ctx, put); err != nil {
				return err
			}
			_, err := g.Writes.Propose(ctx, state.Put, put)
			return err
		},
	}
	for _, test := range []struct {
		named   uint64
		refused []string
		ill     bool
	}{
		{named: 1, refused: []string{"get", "watch", "put"}, ill: true},
		{named: 2},
		{named: 0, refused: []string{"put"}, ill: true},
		{named: 9, refused: []string{"put"}, ill: true},
	} {
		alarm := func(action pb.AlarmRequest_AlarmAction) {
			if _, err := g.Writes.Propose(ctx, state.Alarm, &pb.AlarmRequest{Action: action, MemberID: test.named, Alarm: pb.AlarmType_CORRUPT}); err != nil {
				t.Fatal(err)
			}
		}
		alarm(pb.AlarmRequest_ACTIVATE)
		want := map[string]bool{}
		for _, what := range test.refused {
			want[what] = true
		}
		for what, ask := range do {
			if err := ask(); errors.Is(err, fault.Corrupt) != want[what] || err != nil && !want[what] {
				t.Errorf("%s while %d is corrupt: %v", what, test.named, err)
			}
		}
		if ill := len(g.Probes().Alarms()) > 0; ill != test.ill {
			t.Errorf("alarms while %d is corrupt: %v", test.named, g.Probes().Alarms())
		}
		alarm(pb.AlarmRequest_DEACTIVATE)
		for what, ask := range do {
			if err := ask(); err != nil {
				t.Errorf("%s after the alarm: %v", what, err)
			}
		}
	}
}
