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
// state/rollout still names the machines that cannot read lists, such as pollers.

// ListNames is the average length of a name list. A stage with fewer machines has no lists.
const ListNames = 256

// canariesMax is the largest stage whose machines report at once, without admission slots.
const canariesMax = 200

// IsLarge reports whether the machines of the current stage wait for admission slots.
func (r *Rollout) IsLarge() bool {
	if len(r.Machines) > simhook.Apply(simhook.StageCanaries, canariesMax) {
		simhook.StageCanaries.Reach()
		return true
	}
	return r.NameLists > 0
}

// ListsKey returns the prefix of a stage's name lists.
func (f Folder) ListsKey(stage int) string { return f.Key(fmt.Sprintf("%s%d/", NameKeys, stage)) }

// ListKey returns the key of one name list.
func (f Folder) ListKey(stage, list int) string { return fmt.Sprint(f.ListsKey(stage), list) }

// ListOf returns the number of the list in which a name belongs.
func (r *Rollout) ListOf(name string) int {
	return int(crc32.ChecksumIEEE([]byte(name)) % uint32(r.NameLists))
}

// A Listing says whether a stage has selected one machine. The zero value concerns no rollout.
type Listing struct {
	Rollout  int64
	Stage    int
	Selected bool
}

// answers reports whether the listing holds for the current stage of a rollout.
func (l Listing) answers(r *Rollout) bool {
	return l.Rollout == r.ID && (l.Selected || l.Stage == r.Stage)
}

// ReadListing looks a machine up in the name lists. It returns ErrStale if the rollout has ended.
func (f Folder) ReadListing(ctx context.Context, r *Rollout, machine string) (Listing, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	name := services.Line(machine)
	found, err := f.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.ListKey(r.Stage, r.ListOf(name)))})
	if err != nil {
		return Listing{}, err
	}
	if txn.First(found).GetLease() != r.ID {
		return Listing{}, ErrStale
	}
	var names []string
	if err := Decode(txn.First(found), &names); err != nil {
		return Listing{}, err
	}
	return Listing{r.ID, r.Stage, ContainsName(names, name)}, nil
}

// ContainsName reports whether a sorted list has a name.
func ContainsName(sorted []string, name string) bool {
	_, found := slices.BinarySearch(sorted, name)
	return found
}
