package plan

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Delete plans to delete the given keys, whether or not they have a lease or a TTL.
func Delete(keys Keys) (*Plan, error) {
	p := &Plan{}
	for k, err := range keys {
		if err != nil {
			return nil, err
		}
		p.Changes = append(p.Changes, remove(k))
	}
	return p, nil
}

// rangeKeys is the number of keys that one transaction of DeleteRange deletes. The comparison visits them too, and
// the sum stays well below the number of keys that a transaction may visit.
const rangeKeys = 20_000

// Deleted is the plan for the deletion of a folder. It has steps instead of changes.
type Deleted struct {
	Plan
	Steps []Step
}

// DeleteRange plans to delete all keys in [from, end), which is the range of a prefix and was read at a revision. It retains
// neither keys nor values, so it suits folders of any size. A step fails if its range has a key that was created after the
// revision. Mere updates do not fail it, or a folder with frequent writes could never be deleted.
func DeleteRange(from, end []byte, revision int64, keys Keys) (*Deleted, error) {
	p, prefix, count := &Deleted{}, string(from), 0
	finish := func(end []byte) {
		if count > 0 {
			p.Steps = append(p.Steps, Step{Keys: count, Txn: &pb.TxnRequest{
				Compare: []*pb.Compare{{
					Key: from, RangeEnd: end, Target: pb.Compare_CREATE, Result: pb.Compare_LESS,
					TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision + 1},
				}},
				Success: []*pb.RequestOp{deleteOp(from, end)},
			}})
		}
		from, count = end, 0
	}
	var internal tally
	for k, err := range keys {
		switch {
		case err != nil:
			return nil, err
		case IsInternal(k.Name, prefix):
			internal.addIf(true, k.Name)
			finish([]byte(InternalPrefix))
			from = []byte(internalEnd)
			continue
		case count == rangeKeys:
			finish([]byte(k.Name))
		}
		count++
	}
	finish(end)
	p.warnAbout(internal, sparesInternal)
	return p, nil
}
