package publisher

import (
	"context"
	"errors"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// listData updates w.data. Only the holder of the lock changes the stored blobs, and it deletes them last. So each call after the
// first one needs only the keys that have been added since.
func (w *writer) listData(ctx context.Context) error {
	prefix := w.folder.Key(release.DataKeys)
	request, newest := txn.Prefix(prefix), w.newestData
	if newest != 0 { // with a filter, etcd reads the rest of the range for each page
		request.MinModRevision = newest + 1
	}
	err := w.scan(ctx, request, func(pair *mvccpb.KeyValue) {
		w.data[string(pair.Key[len(prefix):])], newest = pair.ModRevision, max(newest, pair.ModRevision)
	})
	if err == nil {
		w.newestData = newest
	}
	return err
}

// store writes the blobs that the store does not have yet.
func (w *writer) store(ctx context.Context, all release.Blobs) error {
	if err := w.listData(ctx); err != nil {
		return err
	}
	var puts []plan.Change
	for b := range all {
		if w.data[b.Hash] == 0 {
			puts = append(puts, plan.Change{Key: w.folder.Key(release.DataKeys + b.Hash), Value: all.Value(b)})
		}
	}
	_, err := w.write(ctx, puts, nil)
	return err
}

// prune deletes the records that are no longer retained, and then all blobs to which nothing refers, including those
// of a publisher that was killed. known saves reads.
func (w *writer) prune(ctx context.Context, known release.Blobs) error {
	f := w.folder
	l, err := f.ReadLog(ctx)
	if err != nil || l.Rollout != nil {
		return err
	}
	records, hashes, pages := map[string]bool{}, make(map[string]bool, len(w.data)), map[release.Blob]bool{} // those that are retained
	retain := func(more []release.Blob) {
		for _, page := range more {
			pages[page], hashes[page.Hash] = true, true
		}
	}
	retain(l.Unwritten)
	for i, number := range l.Numbers() {
		if i >= release.Retained && number != l.Current && number != l.Records[l.Current].Previous {
			continue
		}
		r := l.Records[number]
		records[f.RecordKey(number)] = true
		retain(r.Pages)
		if r.Merge == nil {
			continue
		}
		for _, optional := range [][]release.Blob{r.Merge.Base, r.Merge.Replaced} {
			if err := f.Load(ctx, known, optional); err == nil {
				retain(optional)
			} else if !errors.Is(err, release.ErrMissing) {
				return err
			}
		}
	}
	entries, err := f.LoadEntries(ctx, known, slices.Collect(maps.Keys(pages)))
	if err != nil {
		return err
	}
	for _, e := range entries {
		hashes[e.Hash] = true
	}

	stored, err := w.revisions(ctx, f.Key(release.LogKeys))
	if err != nil {
		return err
	}
	if err := w.listData(ctx); err != nil {
		return err
	}
	var deletions []plan.Change
	for key, revision := range stored {
		if !records[key] {
			deletions = append(deletions, plan.Change{Key: key, Revision: revision, Delete: true})
		}
	}
	for hash, revision := range w.data {
		if !hashes[hash] {
			deletions = append(deletions, plan.Change{Key: f.Key(release.DataKeys + hash), Revision: revision, Delete: true})
		}
	}
	_, err = w.write(ctx, deletions, nil)
	return err
}
