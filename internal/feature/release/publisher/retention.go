package publisher

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// store writes the blobs that the store does not have yet.
func (w *writer) store(ctx context.Context, all release.Blobs) error {
	stored, err := w.revisions(ctx, w.folder.Key(release.DataKeys))
	if err != nil {
		return err
	}
	var puts []plan.Change
	for b, value := range all {
		if key := w.folder.Key(release.DataKeys + b.Hash); stored[key] == 0 {
			puts = append(puts, plan.Change{Key: key, Value: value})
		}
	}
	_, err = w.write(ctx, puts, nil)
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
	retained, pages := map[string]bool{}, map[release.Blob]bool{}
	retain := func(more []release.Blob) {
		for _, page := range more {
			pages[page], retained[f.Key(release.DataKeys+page.Hash)] = true, true
		}
	}
	retain(l.Unwritten)
	for i, number := range l.Numbers() {
		if i >= release.Retained && number != l.Current && number != l.Records[l.Current].Previous {
			continue
		}
		r := l.Records[number]
		retained[f.RecordKey(number)] = true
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
		retained[f.Key(release.DataKeys+e.Hash)] = true
	}

	var deletions []plan.Change
	for _, kind := range []string{release.LogKeys, release.DataKeys} {
		stored, err := w.revisions(ctx, f.Key(kind))
		if err != nil {
			return err
		}
		for key, revision := range stored {
			if !retained[key] {
				deletions = append(deletions, plan.Change{Key: key, Revision: revision, Delete: true})
			}
		}
	}
	_, err = w.write(ctx, deletions, nil)
	return err
}
