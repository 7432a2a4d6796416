package publisher

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// writeLists stores the name lists of the current stage, if it needs any.
func (s *stager) writeLists(ctx context.Context) error {
	r := &s.rollout
	if r.NameLists = len(r.Machines) / simhook.Apply(simhook.StageList, release.ListNames); r.NameLists == 0 {
		return nil
	}
	simhook.StageList.Reach()
	lists := make([][]string, r.NameLists)
	for _, name := range r.Machines {
		i := r.ListOf(name)
		lists[i] = append(lists[i], name)
	}
	for i, names := range lists {
		put := txn.Put(s.folder.ListKey(r.Stage, i), release.Encode(names), s.lease)
		if _, err := s.commit(ctx, &pb.TxnRequest{Success: []txn.Op{put}}); err != nil {
			return err
		}
	}
	return nil
}

// announcement returns the value of state/rollout.
func (s *stager) announcement() release.Rollout {
	r := s.rollout
	if r.NameLists == 0 {
		return r
	}
	r.Machines = []string{}
	for _, one := range s.subjects {
		if !one.last.ReadsLists {
			r.Machines = append(r.Machines, one.last.Machine)
		}
	}
	slices.Sort(r.Machines)
	r.Machines = slices.Compact(r.Machines)
	return r
}

// withAllNames returns a stored rollout as its publisher has it.
func (f Folder) withAllNames(ctx context.Context, r release.Rollout) (*release.Rollout, error) {
	if r.NameLists == 0 {
		return &r, nil
	}
	kvs, _, err := f.Read(ctx, f.ListsKey(r.Stage))
	if err != nil {
		return nil, err
	}
	r.Machines = nil
	for _, pair := range kvs {
		var names []string
		if err := release.Decode(pair, &names); err != nil {
			return nil, err
		}
		r.Machines = append(r.Machines, names...)
	}
	slices.Sort(r.Machines)
	return &r, nil
}
