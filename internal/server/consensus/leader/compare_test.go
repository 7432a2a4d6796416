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

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// cluster is a state machine with the members of a cluster, and the checksums
// that each returns.
type cluster struct {
	t       *testing.T
	machine *state.Machine
	term    state.Term // in which entries are applied
	sums    map[state.MemberID]Checksums
}

// newCluster returns a cluster with voters and one learner.
func newCluster(t *testing.T, voters int) *cluster {
	machine, err := state.Open(state.Options{Memory: state.NewMemory()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { machine.Close() })
	c := &cluster{t: t, machine: machine, term: 5, sums: map[state.MemberID]Checksums{}}
	g := state.Genesis{Cluster: 1, Index: 1, Term: 1}
	for id := state.MemberID(1); id <= state.MemberID(voters+1); id++ {
		g.Members = append(g.Members, state.Member{ID: id, PeerURLs: []string{fmt.Sprint("http://", id)}, Learner: int(id) > voters})
		c.setSum(id, 7)
	}
	if err := machine.Bootstrap(g); err != nil {
		t.Fatal(err)
	}
	return c
}

// raiseFormat raises the format to the newest one.
func (c *cluster) raiseFormat() {
	c.t.Helper()
	var members []state.MemberID
	for _, m := range c.machine.View().Members() {
		members = append(members, m.ID)
	}
	for c.machine.View().Format < state.Format {
		q := state.FormatRequest{Format: c.machine.View().Format + 1, Members: members}
		if err := c.propose(c.t.Context(), state.Command{Kind: state.RaiseFormat, Encoded: q.Append(nil)}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// setSum sets the checksum of a member at an index that all have in common, and
// at one that only it has.
func (c *cluster) setSum(id state.MemberID, sum uint64) {
	c.sums[id] = Checksums{{Index: 100}: sum, {Index: state.Index(1000 + id)}: uint64(id)}
}

func (c *cluster) checksums(ctx context.Context, id state.MemberID, _ state.Revision) (Checksums, error) {
	sums, ok := c.sums[id]
	if !ok {
		<-ctx.Done() // no response
		return nil, ctx.Err()
	}
	return sums, nil
}

func (c *cluster) propose(_ context.Context, command state.Command) error {
	if command.Kind.CheckedOnce() {
		command.Principal = state.Cluster
	}
	encoded, err := command.Append(nil)
	if err != nil {
		return err
	}
	applied, _ := c.machine.Applied()
	out, err := c.machine.Apply([]state.Entry{{Index: applied + 1, Term: c.term, Commands: [][]byte{encoded}}})
	if err != nil {
		return err
	}
	if out[0].Refusal != nil {
		return out[0].Refusal
	}
	return nil
}

func (c *cluster) wantAlarms(ids ...uint64) {
	c.t.Helper()
	var got []uint64
	for _, a := range c.machine.View().Alarms(pb.AlarmType_CORRUPT) {
		got = append(got, a.MemberID)
	}
	if !slices.Equal(got, ids) {
		c.t.Errorf("alarms name %v, want %v", got, ids)
	}
}

// compare runs a Comparison in term 5 for a number of rounds.
func (c *cluster) compare(rounds int) {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Duration(rounds)*2*time.Second+time.Second)
	defer cancel()
	err := Comparison{
		View: c.machine.View, Checksums: c.checksums, Propose: c.propose, Log: slog.New(slog.DiscardHandler),
	}.Run(ctx, 5)
	if !errors.Is(err, context.DeadlineExceeded) {
		c.t.Error(err)
	}
}

func TestComparison_FindsTheMemberThatDiffers(t *testing.T) {
	for _, test := range []struct {
		what   string
		voters int
		change func(c *cluster)
		rounds int
		want   []uint64
	}{
		{"all agree", 3, func(*cluster) {}, 9, nil},
		{"one of three", 3, func(c *cluster) { c.setSum(2, 8) }, 1, []uint64{2}},
		{"the leader itself", 3, func(c *cluster) { c.setSum(1, 8) }, 1, []uint64{1}},
		{"a learner", 3, func(c *cluster) { c.setSum(4, 8) }, 1, []uint64{4}},
		{"two of five, with different checksums", 5, func(c *cluster) { c.setSum(2, 8); c.setSum(5, 9) }, 1, []uint64{2, 5}},
		{"one of three, and one does not answer", 3, func(c *cluster) { c.setSum(2, 8); delete(c.sums, 3) }, 2, nil},
		{"and still does not answer", 3, func(c *cluster) { c.setSum(2, 8); delete(c.sums, 3) }, 3, []uint64{0}},
		{"one of five, and one does not answer", 5, func(c *cluster) { c.setSum(2, 8); delete(c.sums, 3) }, 1, []uint64{2}},
		{"one of two", 2, func(c *cluster) { c.setSum(2, 8) }, 1, []uint64{0}},
		{"a learner has no vote", 2, func(c *cluster) { c.setSum(1, 8) }, 1, []uint64{0}},
		{"no common index", 3, func(c *cluster) { c.sums[2] = Checksums{{Index: 99}: 8} }, 9, nil},
		{"a member waits for a snapshot", 3, func(c *cluster) { c.sums[2] = Checksums{} }, 9, nil},
		{"keys of different compactions", 3, func(c *cluster) {
			for id := range c.sums {
				c.sums[id] = Checksums{{Revision: 9, Compacted: state.Revision(id)}: uint64(id)}
			}
		}, 9, nil},
		{"keys of one compaction", 3, func(c *cluster) {
			for id := range c.sums {
				c.sums[id] = Checksums{{Revision: 9, Compacted: 4}: 7}
			}
			c.sums[3][ComparedAt{Revision: 9, Compacted: 4}]++
		}, 1, []uint64{3}},
		{"in an earlier term", 3, func(c *cluster) { c.setSum(2, 8); c.term = 6 }, 9, nil},
	} {
		t.Run(test.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, test.voters)
				test.change(c)
				c.compare(test.rounds)
				c.wantAlarms(test.want...)
			})
		})
	}
}

// A member with an alarm is not compared until the alarm is deactivated.
func TestComparison_RaisesEachAlarmOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.setSum(3, 8)
		c.compare(9)
		c.wantAlarms(3)
		if applied, _ := c.machine.Applied(); applied != 2 {
			t.Errorf("%d entries, want 1", applied-1)
		}
		end := state.Command{Kind: state.Alarm, Request: &pb.AlarmRequest{
			Action: pb.AlarmRequest_DEACTIVATE, MemberID: 3, Alarm: pb.AlarmType_CORRUPT,
		}}
		if err := c.propose(t.Context(), end); err != nil {
			t.Fatal(err)
		}
		c.wantAlarms()
		c.compare(1)
		c.wantAlarms(3)

		// Removing the member removes the alarm.
		if err := c.propose(t.Context(), state.Command{Kind: state.MemberRemove, Request: &pb.MemberRemoveRequest{ID: 3}}); err != nil {
			t.Fatal(err)
		}
		c.wantAlarms()
		c.compare(1)
		c.wantAlarms()
	})
}

// The same holds for an alarm that names no member. A round does not wait for a
// member with an alarm.
func TestComparison_SkipsMembersWithAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.setSum(3, 8)
		c.compare(1)
		c.wantAlarms(3)
		delete(c.sums, 3) // it does not answer
		c.setSum(2, 9)
		c.compare(1)
		c.wantAlarms(0, 3)
		c.compare(9)
		if applied, _ := c.machine.Applied(); applied != 3 {
			t.Errorf("%d entries, want 2", applied-1)
		}
	})
}

func TestComparison_RetriesTheAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.setSum(3, 8)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		tries := 0
		_ = Comparison{
			View: c.machine.View, Checksums: c.checksums, Log: slog.New(slog.DiscardHandler),
			Propose: func(ctx context.Context, command state.Command) error {
				if tries++; tries < 3 {
					return fault.NoLeader
				}
				return c.propose(ctx, command)
			},
		}.Run(ctx, 5)
		c.wantAlarms(3)
	})
}

func TestComparison_IsNotPostponedByElections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.raiseFormat()
		time.Sleep(time.Second) // so that no term ends exactly on schedule
		rounds := 0
		task := Comparison{Interval: 10 * time.Minute, At: func() state.Revision { rounds++; return 0 }}
		shortTerms(t, c, task.Run, 30, 0)
		if rounds != 3 {
			t.Errorf("%d rounds in three intervals", rounds)
		}
	})
}
