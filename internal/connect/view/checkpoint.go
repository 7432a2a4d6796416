package view

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A checkpoint says which store a copy has followed, and how far.
type checkpoint struct {
	lineage.StoreRevision // both the store and the copy have reached its revision, which is 0 if there is no copy

	from int64 // the earliest start revision of the watch; may be in the future
	lost error // why the watch cannot be resumed, or nil
}

// isReplacedBy reports whether a store at a revision is not the one that the copy has followed. A probe may have shown that
// already, before a store without a history ID caught up with the copy's revision.
func (p *checkpoint) isReplacedBy(now lineage.StoreRevision) bool {
	return p.Revision != 0 && (p.lost == ErrReplaced || !now.Continues(p.StoreRevision))
}

// restart reads all keys, and passes them to Options.Apply.
func (p *checkpoint) restart(ctx context.Context, store kvstore.Store, o Options, lineageID lineage.ID) error {
	began := time.Now()
	kvs, header, err := Read(ctx, store, o.Key, o.End, store.BackgroundTimeout(o.Timeout))
	if err == nil && len(kvs) == 0 && o.End != "" && !lineageID.IsZero() {
		// The read may have waited until an empty store replaced this one. With the former ID, it would look like a deletion.
		err = confirmLineage(ctx, store, o, lineageID)
	}
	if err != nil {
		return err
	}
	now := lineage.StoreRevisionOf(header, lineageID)
	reset := ResetTo(kvs, header.Revision)
	reset.Header, reset.Lineage, reset.Replaced = header, lineageID, p.isReplacedBy(now)
	if err := o.Apply(reset); err != nil {
		return stop{err}
	}
	o.Current(began)
	*p = checkpoint{StoreRevision: now}
	return nil
}

// confirmLineage returns ErrReplaced unless the store still has a history ID.
func confirmLineage(ctx context.Context, store kvstore.Store, o Options, expected lineage.ID) error {
	now, err := lineageOf(ctx, store, store.BackgroundTimeout(o.Timeout))
	if err == nil && now != expected {
		return ErrReplaced
	}
	return err
}

// resume keeps the checkpoint if it is valid in the store, and otherwise calls Options.Load.
func (p *checkpoint) resume(ctx context.Context, store kvstore.Store, o Options, lineageID lineage.ID) error {
	header, err := currentHeader(ctx, store, o)
	if err != nil {
		return err
	}
	now := lineage.StoreRevisionOf(header, lineageID)
	if p.isReplacedBy(now) {
		p.lost = ErrReplaced
	}
	if p.Revision != 0 && p.lost == nil && lineageID.IsZero() {
		// Older releases of etcd omit the deletions of a watch's first revision if that is the compacted one.
		limited, cancel := context.WithTimeout(ctx, store.BackgroundTimeout(o.Timeout))
		defer cancel()
		_, err := store.KV.Range(limited, &pb.RangeRequest{Key: []byte(o.Key), CountOnly: true, Revision: p.Revision})
		return err
	}
	if p.Revision != 0 && p.lost == nil {
		return nil
	}
	loaded, err := o.Load(ctx, p.lost)
	if err != nil {
		return stop{err}
	}
	now.Revision = min(loaded, now.Revision)
	*p = checkpoint{StoreRevision: now, from: loaded + 1}
	return nil
}

// currentHeader returns the header of a linearizable read.
func currentHeader(ctx context.Context, store kvstore.Store, o Options) (*pb.ResponseHeader, error) {
	ctx, cancel := context.WithTimeout(ctx, store.BackgroundTimeout(o.Timeout))
	defer cancel()
	r, err := store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(o.Key), CountOnly: true})
	return r.GetHeader(), err
}
