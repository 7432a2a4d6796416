package view

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/coord"
)

// Poll is one long poll for a range of keys.
type Poll struct {
	Key, End string
	Since    int64         // the revision of the client's copy; 0: it has none
	Wait     time.Duration // for a change
	BytesMax int64         // of all keys and values; default: no limit
}

// pollTimeout is the timeout of each read of a Poll.
const pollTimeout = 10 * time.Second

// Do returns all keys of the range and their revision, as soon as they may differ from those at p.Since, or else
// after p.Wait. If the history does not contain p.Since, because of a compaction or a restore, it returns at once.
func (p Poll) Do(ctx context.Context, store coord.Store) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	kvs, header, err := read(ctx, store, p.Key, p.End, pollTimeout, p.BytesMax)
	if err != nil || p.Since == 0 || p.Wait == 0 {
		return kvs, header.GetRevision(), err
	}
	if changed, err := p.changed(ctx, store, kvs); changed || err != nil {
		return kvs, header.Revision, err
	}
	p.awaitEvent(ctx, store, header.Revision+1)
	kvs, header, err = read(ctx, store, p.Key, p.End, pollTimeout, p.BytesMax)
	return kvs, header.GetRevision(), err
}

// changed reports whether kvs differ from the keys at p.Since. If none is newer, only a deletion can make them
// differ, and that changes their number.
func (p Poll) changed(ctx context.Context, store coord.Store, kvs []*mvccpb.KeyValue) (bool, error) {
	if slices.ContainsFunc(kvs, func(kv *mvccpb.KeyValue) bool { return kv.ModRevision > p.Since }) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	then, err := store.KV.Range(ctx,
		&pb.RangeRequest{Key: []byte(p.Key), RangeEnd: []byte(p.End), Revision: p.Since, CountOnly: true})
	if coord.Is(err, rpctypes.ErrCompacted) || coord.Is(err, rpctypes.ErrFutureRev) {
		return true, nil
	}
	return then.GetCount() != int64(len(kvs)), err
}

// awaitEvent returns at the first event, after p.Wait, or when the watch fails. The read that follows reports
// failures.
func (p Poll) awaitEvent(ctx context.Context, store coord.Store, from int64) {
	ctx, cancel := context.WithTimeout(requireLeader(ctx), p.Wait)
	defer cancel()
	stream, err := store.Watch.Watch(ctx)
	create := createRequest(p.Key, p.End, from)
	create.GetCreateRequest().Fragment = true // the first event is enough
	if err != nil || stream.Send(create) != nil {
		return
	}
	for {
		if r, err := stream.Recv(); err != nil || r.Canceled || len(r.Events) > 0 {
			return
		}
	}
}
