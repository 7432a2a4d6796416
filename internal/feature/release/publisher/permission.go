package publisher

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
)

// mayWrite returns a transaction that changes nothing, but needs write permission on the keys from first to last. The store
// checks both branches, although a transaction without comparisons never takes the second.
func mayWrite(first, last string) *pb.TxnRequest {
	op := txn.Delete(first)
	if last != first {
		op.GetRequestDeleteRange().RangeEnd = []byte(last + "\x00")
	}
	return &pb.TxnRequest{Failure: []txn.Op{op}}
}

// checkWritable returns the denial if the user may not write one of the sorted keys. Machines receive a candidate long before
// the store sees its writes. One request suffices unless the user's grants have gaps between the keys.
func (w *writer) checkWritable(ctx context.Context, keys []string) error {
	err := w.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, w.folder.Timeout)
		defer cancel()
		_, err := w.folder.Store.KV.Txn(ctx, mayWrite(keys[0], keys[len(keys)-1]))
		return err
	})
	switch {
	case !release.IsDenial(err): // the range may exceed a limit that the changes do not; other errors recur at the next step
		return nil
	case len(keys) == 1:
		return err
	}
	if err := w.checkWritable(ctx, keys[:len(keys)/2]); err != nil {
		return err
	}
	return w.checkWritable(ctx, keys[len(keys)/2:])
}

// authorize calls Authorize, if there is one.
func (p Proposal) authorize() error {
	if p.Authorize == nil {
		return nil
	}
	return p.Authorize()
}

// sortedKeys returns the keys that the proposal changes.
func (p Proposal) sortedKeys() []string {
	keys := make([]string, len(p.Changes))
	for i, c := range p.Changes {
		keys[i] = c.Key
	}
	slices.Sort(keys)
	return keys
}
