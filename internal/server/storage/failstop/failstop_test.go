package failstop

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// The cases without a failure matter most: a healthy member must not stop.
func TestJudge(t *testing.T) {
	own := state.Run{Member: 1, Incarnation: 2, Token: 11}
	publish := &pb.Member{ID: 1, Name: "m1"}
	state.DescribeRun(publish, own, lineage.Lineage{ID: lineage.ID{1}})
	published := state.Command{Kind: state.Publish, Principal: state.Cluster, Request: publish}
	written := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("k")}}
	view := func(size int, commands ...state.Command) *state.View {
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		err = m.Bootstrap(state.Genesis{Cluster: 7, Index: 1, Term: 1,
			Members: []state.Member{{ID: 1}, {ID: 2}, {ID: 3}}[:size]})
		for i := 0; i < len(commands) && err == nil; i++ {
			encoded, _ := commands[i].Append(nil)
			_, err = m.Apply([]state.Entry{{Index: state.Index(i + 2), Commands: [][]byte{encoded}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		return m.View()
	}
	restored := func(v *state.View) *state.View {
		v.Lineage.Origin = lineage.Restored
		return v
	}
	by := func(reason lineage.Rejection, ids ...uint64) map[uint64]Rejection {
		all := map[uint64]Rejection{}
		for _, id := range ids {
			all[id] = Rejection{Reason: reason}
		}
		return all
	}
	reversed := func(ids ...uint64) map[uint64]Rejection {
		all := map[uint64]Rejection{}
		for _, id := range ids {
			all[id] = Rejection{Reason: lineage.Outdated, Reversed: true}
		}
		return all
	}
	for name, tt := range map[string]struct {
		Evidence
		want Kind
	}{
		"clone":                       {Evidence{View: view(3), Rejections: by(lineage.Duplicate, 2)}, Cloned},
		"short log":                   {Evidence{View: view(3, published), LostLog: true}, LostData},
		"ahead of the leader":         {Evidence{View: view(3, published), Ahead: true}, Ahead},
		"most voters are outdated":    {Evidence{View: view(3), Rejections: reversed(2, 3)}, Ahead},
		"one voter is outdated":       {Evidence{View: view(3), Rejections: reversed(2)}, 0},
		"one of two is outdated":      {Evidence{View: view(2), Rejections: reversed(2)}, 0},
		"outdated at the start":       {Evidence{View: view(3), Rejections: by(lineage.Outdated, 2)}, LostData},
		"outdated, says a minority":   {Evidence{View: view(3, published), Rejections: by(lineage.Outdated, 2)}, 0},
		"outdated, says a non-member": {Evidence{View: view(3), Rejections: by(lineage.Outdated, 9)}, 0},
		"other history, a minority":   {Evidence{View: view(3), Rejections: by(lineage.WrongHistory, 2)}, 0},
		"other history, one of two":   {Evidence{View: view(2), Rejections: by(lineage.WrongHistory, 2)}, 0},
		"other history, a majority": {Evidence{View: view(3, published), Rejections: by(lineage.WrongHistory, 2, 3)},
			Outvoted},
		"restored before the others": {Evidence{View: restored(view(3)), Rejections: by(lineage.Outdated, 2, 3)}, 0},
		"second cluster": {Evidence{View: view(1, published, written),
			Foreigner: &Foreigner{HasLeader: true}}, SecondCluster},
		"second cluster without data": {Evidence{View: view(1, published), Foreigner: &Foreigner{}},
			SecondCluster},
		"leftover of a former cluster": {Evidence{View: view(1, published, written), Foreigner: &Foreigner{}}, 0},
		"foreigner at a grown cluster": {Evidence{View: view(3, published),
			Foreigner: &Foreigner{HasLeader: true}}, 0},
		"foreigner after a restore": {Evidence{View: restored(view(1, published)),
			Foreigner: &Foreigner{HasLeader: true}}, 0},
	} {
		tt.Own = own
		if got := tt.Judge(); got == nil && tt.want != 0 || got != nil && got.Kind != tt.want {
			t.Errorf("%s: got %v, want failure %d", name, got, tt.want)
		}
	}
}
