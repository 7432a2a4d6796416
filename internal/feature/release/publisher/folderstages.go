package publisher

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
)

// NoStages is the list of stages with which a caller asks to write a folder at once, even if it has stages of its own.
const NoStages = "none"

// FolderStages are a folder's own stages, which apply to each change whose caller has chosen none (RO11). It is the value of
// the key stages, which later versions must keep reading. The zero value means that the folder has none.
type FolderStages struct {
	Stages   string `json:"stages" doc:"With their times, as in 1:manual,100%:30s."`
	Tolerate string `json:"tolerate,omitempty" doc:"How many selected machines may be absent after the first stage."`
}

// IsZero reports whether the folder has no stages of its own.
func (s FolderStages) IsZero() bool { return s.Stages == "" }

// Parse returns the stages and the tolerance for a Proposal.
func (s FolderStages) Parse() (stages []Stage, t Tolerance, err error) {
	if s.IsZero() {
		return nil, t, nil
	}
	if stages, err = ParseStages(s.Stages, DefaultObserve); err == nil && s.Tolerate != "" {
		t, err = ParseTolerance(s.Tolerate)
	}
	if err != nil {
		return nil, t, conflictf("the folder's own stages are not valid, so set them again: %v", err)
	}
	return stages, t, nil
}

// Observing returns the stages with another time for each. A manual stage still waits for its approval.
func (s FolderStages) Observing(observe time.Duration) (FolderStages, error) {
	stages, _, err := s.Parse()
	for i := range stages {
		stages[i].observe = observe
	}
	return FolderStages{formatStages(stages), s.Tolerate}, err
}

// Stages returns the folder's own stages. A folder that cannot have releases has none, and so does one whose releases the
// user may not read.
func (f Folder) Stages(ctx context.Context) (s FolderStages, err error) {
	if release.CheckFolder(f.Prefix) != nil || f.CheckAccess(ctx) != nil {
		return s, nil
	}
	found, err := f.Store.WithCallTimeout(f.Timeout).KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.Key(release.StagesKey))})
	if err != nil && !release.IsDenial(err) {
		return s, err
	}
	if pair := txn.First(found); pair != nil {
		return s, release.Decode(pair, &s)
	}
	return s, nil
}

// SetStages replaces the folder's own stages, or removes them if there are none. A running rollout keeps those that it has.
func (f Folder) SetStages(ctx context.Context, stages []Stage, t Tolerance) (s FolderStages, err error) {
	if err := release.CheckFolder(f.Prefix); err != nil {
		return s, err
	}
	op := txn.Delete(f.Key(release.StagesKey))
	if len(stages) > 0 {
		s = FolderStages{formatStages(stages), t.String()}
		op = txn.Put(f.Key(release.StagesKey), release.Encode(s), 0)
	}
	_, err = f.Store.WithCallTimeout(f.Timeout).KV.Txn(ctx, &pb.TxnRequest{Success: []txn.Op{op}})
	return s, err
}
