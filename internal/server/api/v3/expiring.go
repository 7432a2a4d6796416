package v3

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/api/gate"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/rpc"
)

// appendExpiring marks the keys with a v2 TTL in the response to r, which was read from view, if the client has
// requested that. See package extension.
func appendExpiring(
	ctx context.Context, large *gate.LargeRead, view *state.View, r *pb.RangeRequest, out []byte,
) ([]byte, error) {
	if len(r.RangeEnd) == 0 || r.CountOnly {
		return out, nil
	}
	if _, requested := rpc.Header(ctx, extension.ExpiringHeader); !requested {
		return out, nil
	}
	if view.Large(r) {
		if err := large.Start(); err != nil {
			return out, err
		}
	}
	keys, err := view.Keys(r.Revision)
	if err != nil {
		return out, err
	}
	var set extension.ExpiringSet
	i := 0
	// Unlike Each, Differences visits no more keys than are needed.
	keys.Differences(state.Span{Key: r.Key, End: r.RangeEnd}, "", keys.Revision, func(d *state.Difference) bool {
		if d.To.Revision == 0 {
			return true
		}
		if state.Expires(keys, []byte(d.Key)) {
			set.Add(i)
		}
		i++
		return int64(i) != r.Limit
	})
	if keys.Overtaken() {
		return out, fault.Compacted
	}
	return set.Append(out), nil
}
