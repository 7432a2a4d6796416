package release

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// Every machine receives state/rollout in every round. If that named all selected machines, the cost of a round would grow
// with the square of the fleet. So a large stage divides the names by their hash into name lists, which no machine watches.
// A machine that is not selected yet reads its own list once in each stage. One that is selected remains so, and reads none.
//
// state/rollout still names the machines that cannot read lists: pollers, and agents before version 0.8.0.

// listNames is the average length of a name list. A stage with fewer machines has no lists.
const listNames = 256

// canariesMax is the largest stage whose machines report at once, without admission slots.
const canariesMax = 200

// isLarge reports whether the machines of the current stage wait for admission slots.
func (r *rollout) isLarge() bool {
	if len(r.Machines) > simhook.Apply(simhook.StageCanaries, canariesMax) {
		simhook.StageCanaries.Reach()
		return true
	}
	return r.NameLists > 0
}

func (f Folder) listsKey(stage int) string { return f.key(fmt.Sprintf("%s%d/", nameKeys, stage)) }

func (f Folder) listKey(stage, list int) string { return fmt.Sprint(f.listsKey(stage), list) }

// listOf returns the number of the list in which a name belongs.
func (r *rollout) listOf(name string) int {
	return int(crc32.ChecksumIEEE([]byte(name)) % uint32(r.NameLists))
}

// writeLists stores the name lists of the current stage, if it needs any.
func (s *stager) writeLists(ctx context.Context) error {
	r := &s.rollout
	if r.NameLists = len(r.Machines) / simhook.Apply(simhook.StageList, listNames); r.NameLists == 0 {
		return nil
	}
	simhook.StageList.Reach()
	lists := make([][]string, r.NameLists)
	for _, name := range r.Machines {
		i := r.listOf(name)
		lists[i] = append(lists[i], name)
	}
	for i, names := range lists {
		put := txn.Put(s.folder.listKey(r.Stage, i), encode(names), s.lease)
		if _, err := s.commit(ctx, &pb.TxnRequest{Success: []txn.Op{put}}); err != nil {
			return err
		}
	}
	return nil
}

// announcement returns the value of state/rollout.
func (s *stager) announcement() rollout {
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
func (f Folder) withAllNames(ctx context.Context, r rollout) (*rollout, error) {
	if r.NameLists == 0 {
		return &r, nil
	}
	kvs, _, err := f.read(ctx, f.listsKey(r.Stage))
	if err != nil {
		return nil, err
	}
	r.Machines = nil
	for _, pair := range kvs {
		var names []string
		if err := decode(pair, &names); err != nil {
			return nil, err
		}
		r.Machines = append(r.Machines, names...)
	}
	slices.Sort(r.Machines)
	return &r, nil
}

// A listing says whether a stage has selected one machine. The zero value concerns no rollout.
type listing struct {
	rollout  int64
	stage    int
	selected bool
}

// answers reports whether the listing holds for the current stage of a rollout.
func (l listing) answers(r *rollout) bool {
	return l.rollout == r.ID && (l.selected || l.stage == r.Stage)
}

// readListing looks a machine up in the name lists. It returns ErrStale if the rollout has ended.
func (f Folder) readListing(ctx context.Context, r *rollout, machine string) (listing, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	name := services.Line(machine)
	found, err := f.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.listKey(r.Stage, r.listOf(name)))})
	if err != nil {
		return listing{}, err
	}
	if txn.First(found).GetLease() != r.ID {
		return listing{}, ErrStale
	}
	var names []string
	if err := decode(txn.First(found), &names); err != nil {
		return listing{}, err
	}
	return listing{r.ID, r.Stage, contains(names, name)}, nil
}
