package plan

import (
	"math"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestLimits_SplitChangesIntoSteps(t *testing.T) {
	for _, test := range []struct {
		limits       Limits
		values, want []int // bytes of each value; changes of each step
	}{
		{Limits{2, 1000}, nil, nil},
		{Limits{2, 1000}, []int{0, 0, 0, 0, 0}, []int{2, 2, 1}},
		{Limits{9, 300}, []int{100, 100, 101, 100}, []int{2, 1, 1}},
		{Limits{9, 300}, []int{0, 5000, 0}, []int{1, 1, 1}},
	} {
		var changes []Change
		for _, size := range test.values {
			changes = append(changes, Change{Value: make([]byte, size)})
		}
		var got []int
		for step := range test.limits.Steps(changes) {
			got = append(got, step.Keys)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%v within %v: %v, want %v", test.values, test.limits, got, test.want)
		}
	}
}

func TestTxn_GuardsEveryChange(t *testing.T) {
	changes := []Change{
		{Key: "new", Value: []byte("1"), Lease: 7}, {Key: "kept", Revision: 3, KeepLease: true},
		{Key: "gone", Revision: 4, Delete: true},
	}
	txn := Txn(changes)
	for i, c := range changes {
		guard := txn.Compare[i]
		if string(guard.Key) != c.Key || guard.Target != pb.Compare_MOD || guard.Result != pb.Compare_EQUAL ||
			guard.GetModRevision() != c.Revision {
			t.Errorf("%s has the guard %v", c.Key, guard)
		}
	}
	if !proto.Equal(txn.Success[0].GetRequestPut(), &pb.PutRequest{Key: []byte("new"), Value: []byte("1"), Lease: 7}) ||
		!proto.Equal(txn.Success[1].GetRequestPut(), &pb.PutRequest{Key: []byte("kept"), IgnoreLease: true}) ||
		!proto.Equal(txn.Success[2].GetRequestDeleteRange(), &pb.DeleteRangeRequest{Key: []byte("gone")}) {
		t.Errorf("the operations are %v", txn.Success)
	}
}

func TestChange_SizeIsAnUpperBound(t *testing.T) {
	for _, size := range []int{0, 200, 20_000, 3 << 20} {
		c := Change{
			Key: strings.Repeat("k", size), Value: make([]byte, size), Revision: 1 << 40, Lease: math.MaxInt64,
		}
		if encoded := proto.Size(Txn([]Change{c})); encoded > c.Size() {
			t.Errorf("a key and a value of %d bytes take %d, and Size is %d", size, encoded, c.Size())
		}
	}
}
