package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// List returns a function that reads a range in key order, and whether the limit cuts off keys. The request names its
// revision, and has neither filters nor another order. count is the number of keys in its range.
//
// Each call of next passes pairs to visit until that returns false, and reports whether all were read. A pair is valid
// until visit returns. Nothing is held between the calls, so next fails once the revision is compacted and swept.
func (v *View) List(q *pb.RangeRequest, count int64) (next func(visit func(pair []byte) bool) (done bool, err error), more bool) {
	list := mvcc.NewList(q, count)
	return func(visit func(pair []byte) bool) (bool, error) {
		return Newest(v, func(v *View) (bool, error) {
			err := list.Read(v.keys, visit)
			return list.Done(), err
		})
	}, list.More()
}
