package cluster

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestFindMember(t *testing.T) {
	all := []*pb.Member{{ID: 0xcafe, Name: "db1"}, {ID: 0xa1, Name: "cafe"}, {ID: 2, Name: "twin"}, {ID: 3, Name: "twin"}, {ID: 4}}
	for called, want := range map[string]uint64{"db1": 0xcafe, "cafe": 0xa1, "a1": 0xa1, "4": 4, "5": 5, "twin": 0, "other": 0} {
		if id, err := findMember(all, called); id != want || (err == nil) != (want != 0) {
			t.Errorf("%s: %x, %v; want %x", called, id, err, want)
		}
	}
}
