package lineage

import (
	"bytes"
	"math"
	"reflect"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// A restore to a point before an earlier restore shares only that much with all ancestors.
func TestFork_LimitsAncestors(t *testing.T) {
	second := Lineage{ID: ID{1}}.Fork(100)
	second.ID = ID{2}
	third := second.Fork(40)
	third.ID = ID{3}
	for id, want := range map[ID]int64{{1}: 40, {2}: 40, {3}: math.MaxInt64, {4}: 0, {}: 0} {
		if got, ok := third.Shares(id); got != want || ok != (want > 0) {
			t.Errorf("Shares(%v) = %d, %v; want %d", id, got, ok, want)
		}
	}
	if l := (Lineage{}).Fork(7); len(l.Ancestors) != 0 {
		t.Errorf("an unknown history became an ancestor: %v", l)
	}
	for range 2 * AncestorsMax {
		third = third.Fork(40)
		third.ID = ID{9}
	}
	if _, err := Parse(third.Append(nil)); err != nil || len(third.Ancestors) != AncestorsMax {
		t.Errorf("%d ancestors: %v", len(third.Ancestors), err)
	}
}

func TestStatus_SurvivesEncoding(t *testing.T) {
	want := Lineage{ID{2}, Restored, []Ancestor{{ID{1}, 7}}}
	sent, received := &pb.StatusResponse{Version: "3.7.0"}, &pb.StatusResponse{}
	if l := OfStatus(sent); !l.ID.IsZero() {
		t.Errorf("a response of etcd has the history %v", l.ID)
	}
	AddToStatus(sent, want)
	encoded, err := proto.Marshal(sent)
	if err == nil {
		err = proto.Unmarshal(encoded, received)
	}
	if got := OfStatus(received); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(Lineage{ID{2}, Restored, []Ancestor{{ID{1}, 7}}}.Append(nil))
	f.Add([]byte(ID{1}.String()))
	f.Fuzz(func(t *testing.T, b []byte) {
		if l, err := Parse(b); err == nil && !bytes.Equal(l.Append(nil), b) {
			t.Errorf("%x is encoded as %x", b, l.Append(nil))
		}
		if id, err := ParseID(string(b)); err == nil {
			if again, err := ParseID(id.String()); err != nil || again != id {
				t.Errorf("%q is parsed as %v, then as %v: %v", b, id, again, err)
			}
		}
	})
}

func TestDifferent(t *testing.T) {
	first, other := Lineage{ID: ID{1}}, Lineage{ID: ID{2}}
	unstarted := first.Fork(7)
	started := unstarted
	started.ID = ID{3}
	for i, tt := range []struct {
		a, b Lineage
		want bool
	}{
		{first, first, false}, {first, Lineage{}, false}, {Lineage{}, unstarted, false}, {unstarted, started, false},
		{first, other, true}, {first, unstarted, true}, {first, started, true}, {first, Lineage{}.Fork(7), true},
		{started, started.Fork(9), true},
	} {
		if tt.a.Compare(tt.b).Different() != tt.want || tt.b.Compare(tt.a).Different() != tt.want {
			t.Errorf("case %d: want %v", i, tt.want)
		}
	}
}
