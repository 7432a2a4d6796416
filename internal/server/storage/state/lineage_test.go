package state

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// initialMember is a member of a cluster of three.
type initialMember struct {
	*Machine
	t *testing.T
}

func newInitialMember(t *testing.T, format uint32, o Options) initialMember {
	t.Helper()
	o.Memory = NewMemory()
	m, err := Open(o)
	if err == nil && format > 0 {
		err = m.Bootstrap(Genesis{Cluster: 7, Format: format, Members: []Member{{ID: 1}, {ID: 2}, {ID: 3}}, Index: 1})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return initialMember{m, t}
}

func (f initialMember) do(c Command) *fault.Fault {
	f.t.Helper()
	c.Principal = Cluster
	encoded, err := c.Append(nil)
	if err != nil {
		f.t.Fatal(err)
	}
	out, err := f.Apply([]Entry{{Index: f.View().Index + 1, Commands: [][]byte{encoded}}})
	if err != nil {
		f.t.Fatal(err)
	}
	return out[0].Refusal
}

// publish publishes a run. With a history ID of 0, the command is applied as an earlier version would.
func (f initialMember) publish(run Run, history byte) {
	q := &pb.Member{ID: uint64(run.Member), Name: "name"}
	if history != 0 {
		DescribeRun(q, run, lineage.Lineage{ID: lineage.ID{history}})
	}
	f.do(Command{Kind: Publish, Request: q})
}

func (f initialMember) remove(id uint64) {
	f.do(Command{Kind: MemberRemove, Request: &pb.MemberRemoveRequest{ID: id}})
}

func (f initialMember) setHistory(q HistoryRequest) *fault.Fault {
	return f.do(Command{Kind: SetHistory, Encoded: q.Append(nil)})
}

// A member that ran an earlier version at the first Publish has the same checksum, and never adopts a later ID.
func TestHistory_IsProposedByTheFirstPublishOnly(t *testing.T) {
	current, upgraded := newInitialMember(t, 1, Options{}), newInitialMember(t, 1, Options{})
	current.publish(Run{1, 1, 11, false}, 1)
	upgraded.publish(Run{1, 1, 11, false}, 0)
	for _, f := range []initialMember{current, upgraded} {
		f.publish(Run{2, 1, 22, true}, 2)
		if f.setHistory(HistoryRequest{ID: lineage.ID{3}}) != fault.NotCapable {
			t.Error("SetHistory was applied in format 1")
		}
	}
	a, b := current.View(), upgraded.View()
	if a.Lineage.ID != (lineage.ID{1}) || !b.Lineage.ID.IsZero() || a.Checksum != b.Checksum {
		t.Errorf("IDs %v and %v, checksums %x and %x", a.Lineage.ID, b.Lineage.ID, a.Checksum, b.Checksum)
	}
}

func TestHistory_IsConfirmedOnceAndRenewedOnlyAlone(t *testing.T) {
	current, upgraded := newInitialMember(t, Format, Options{}), newInitialMember(t, Format, Options{})
	current.publish(Run{1, 1, 11, false}, 1)
	upgraded.publish(Run{1, 1, 11, false}, 0)
	renewal := HistoryRequest{lineage.ID{2}, lineage.ID{1}, lineage.Restored}
	for _, f := range []initialMember{current, upgraded} {
		if f.setHistory(renewal) == nil || f.setHistory(HistoryRequest{ID: lineage.ID{1}}) != nil ||
			f.setHistory(HistoryRequest{ID: lineage.ID{9}}) == nil || f.setHistory(renewal) == nil {
			t.Fatal("only the first confirmation may succeed")
		}
		f.do(Command{Kind: Put, Request: &pb.PutRequest{Key: []byte("k")}})
		f.remove(2)
		f.remove(3)
		if f.setHistory(renewal) != nil || f.setHistory(renewal) == nil {
			t.Fatal("only the first renewal may succeed")
		}
		want := lineage.Lineage{ID: lineage.ID{2}, Origin: lineage.Restored,
			Ancestors: []lineage.Ancestor{{ID: lineage.ID{1}, Revision: 2}}}
		if got := f.View().Lineage; !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	if current.View().Checksum != upgraded.View().Checksum {
		t.Error("the checksums differ")
	}
}

func TestHistory_ReachesMembersAndWitnessesBySnapshot(t *testing.T) {
	from := newInitialMember(t, Format, Options{})
	from.publish(Run{1, 4, 11, true}, 1)
	from.setHistory(HistoryRequest{ID: lineage.ID{1}})
	for _, witness := range []bool{false, true} {
		var snapshot bytes.Buffer
		to := newInitialMember(t, 0, Options{Witness: witness})
		if _, err := from.WriteSnapshot(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := to.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		if v := to.View(); v.Lineage.ID != (lineage.ID{1}) || !v.LineageConfirmed || v.Run(1) != (Run{1, 4, 11, true}) {
			t.Errorf("witness %v: %v, runs %v", witness, v.Lineage, v.Runs())
		}
	}
}

func TestHistory_OfRestoredDataLinksToTheSource(t *testing.T) {
	f := newInitialMember(t, 0, Options{})
	l, err := f.Load()
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range []error{
		l.Skip(40), l.Continue(lineage.Lineage{ID: lineage.ID{1}}), l.Compact(1000),
		l.Finish(Genesis{Cluster: 7, Members: []Member{{ID: 1}}, Index: 1}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if !f.View().Lineage.ID.IsZero() {
		t.Error("the restored data have an ID before the first start")
	}
	f.publish(Run{1, 1, 11, false}, 2)
	got := f.View().Lineage
	if shared, _ := got.Shares(lineage.ID{1}); got.ID != (lineage.ID{2}) || got.Origin != lineage.Restored ||
		shared != 40 {
		t.Errorf("got %v", got)
	}
}

func TestRuns_OnlyMoveForwardAndKeepTheHoldOfARemovedMember(t *testing.T) {
	f := newInitialMember(t, witnessFormat, Options{})
	want := func(runs ...Run) {
		t.Helper()
		if got := f.View().Runs(); !reflect.DeepEqual(got, runs) {
			t.Errorf("got %v, want %v", got, runs)
		}
	}
	holder := Run{1, 5, 11, true}
	for _, run := range []Run{holder, {1, 4, 10, false}, {1, 5, 12, false}, {2, 1, 22, false}} {
		f.publish(run, 1)
	}
	want(holder, Run{2, 1, 22, false})
	f.remove(1)
	f.remove(2)
	f.publish(Run{3, 1, 33, false}, 1)
	want(holder, Run{3, 1, 33, false})
	f.publish(Run{3, 1, 33, true}, 1)
	f.publish(Run{3, 1, 33, false}, 1)
	want(Run{3, 1, 33, false})
}

func FuzzDescribedRun(f *testing.F) {
	q := &pb.Member{}
	DescribeRun(q, Run{1, 2, 3, true}, lineage.Lineage{ID: lineage.ID{1}})
	f.Add([]byte(q.ProtoReflect().GetUnknown()))
	f.Fuzz(func(t *testing.T, b []byte) {
		q := &pb.Member{ID: 1, Name: "name"}
		q.ProtoReflect().SetUnknown(b)
		if run, _, ok := describedRun(q); ok && run.Member != 1 {
			t.Errorf("member 1 describes %v", run)
		}
	})
}

// Logs and tables of format 8 contain these bytes, so they must never change.
func TestHistory_EncodingsAreFixed(t *testing.T) {
	f := newInitialMember(t, historyFormat, Options{})
	q := &pb.Member{ID: 1, Name: "name"}
	DescribeRun(q, Run{1, 2, 3, true}, lineage.Lineage{ID: lineage.ID{0xa}})
	f.do(Command{Kind: Publish, Request: q})
	f.setHistory(HistoryRequest{ID: lineage.ID{0xa}})
	f.remove(2)
	f.remove(3)
	renewal := HistoryRequest{lineage.ID{0xb}, lineage.ID{0xa}, lineage.Restored}
	f.setHistory(renewal)
	f.do(Command{Kind: FollowHistory, Encoded: bytes.Repeat([]byte{0xc}, 16)})
	row := func(key []byte) []byte {
		value, _, _ := f.View().core.table.Get(key)
		return value
	}
	const (
		a, b = "0a000000000000000000000000000000", "0b000000000000000000000000000000"
		run  = "0000000000000001" + "0000000000000002" + "0000000000000003" + "01"
	)
	for _, tt := range []struct {
		got  any
		want string
	}{
		{q.ProtoReflect().GetUnknown(), "ca3e2a" + a + "00" + run},
		{renewal.Append(nil), b + a + "02"},
		{row([]byte{table.Meta, 'r'}), run},
		{row([]byte{table.Meta, 'h'}), "01" + b + "02" + a + "0000000000000001"},
		{row([]byte{table.Meta, 'g'}), strings.Repeat("0c", 16)},
		{f.View().Checksum, "cb3a55e616375be2"},
	} {
		if got := fmt.Sprintf("%x", tt.got); got != tt.want {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}
}
