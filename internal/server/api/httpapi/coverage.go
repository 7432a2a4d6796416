package httpapi

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// folderIn returns a folder that decides which stages cover a key. It reads a view without the caller's permissions, because
// stages also bind the users who may not read them.
func folderIn(v *state.View, prefix string) publisher.Folder {
	return publisher.Folder{Store: kvstore.Store{KV: viewKV{view: v}}, Prefix: prefix, Timeout: time.Minute}
}

// viewKV implements only Range.
type viewKV struct {
	pb.KVClient
	view *state.View
}

func (kv viewKV) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	page, err := kv.view.Range(r)
	if err != nil {
		return nil, err
	}
	response := new(pb.RangeResponse)
	for _, pair := range page.Pairs {
		response.Kvs = append(response.Kvs, state.DecodePair(pair))
	}
	return response, ctx.Err()
}

// noteStages adds the stages that cover a changed key to the response.
func (p *planner) noteStages(key string) error {
	if p.coverage == nil {
		p.coverage = folderIn(p.view, "").Coverage()
	}
	cover, err := p.coverage.Of(p.ctx, key)
	switch r := &p.response; {
	case !cover.Staged:
		p.hasUnstaged = true
	case !slices.Contains(r.Staged, cover.Folder) && len(r.Staged) < reviewMax:
		r.Staged = append(r.Staged, cover.Folder)
	}
	p.response.PartlyStaged = p.hasUnstaged && len(p.response.Staged) > 0
	return err
}
