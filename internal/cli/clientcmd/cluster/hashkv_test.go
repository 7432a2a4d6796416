package cluster

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestHashesDiffer(t *testing.T) {
	hash := func(hash uint32, revision, compacted int64) endpointHash {
		return endpointHash{"e", &pb.HashKVResponse{Hash: hash, HashRevision: revision, CompactRevision: compacted}}
	}
	for _, test := range []struct {
		all  []endpointHash
		want bool
	}{
		{[]endpointHash{hash(1, 9, 2), hash(1, 9, 2)}, false},
		{[]endpointHash{hash(1, 9, 2), hash(2, 9, 2)}, true},
		{[]endpointHash{hash(1, 9, 2), hash(2, 10, 2), hash(3, 9, 4)}, false},
	} {
		if got := hashesDiffer(test.all); got != test.want {
			t.Errorf("%v: %v", test.all, got)
		}
	}
}
