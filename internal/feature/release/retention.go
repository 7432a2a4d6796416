package release

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// store writes the blobs that the store does not have yet.
func (w *writer) store(ctx context.Context, all blobs) error {
	stored, err := w.revisions(ctx, w.folder.key(dataKeys))
	if err != nil {
		return err
	}
	var puts []plan.Change
	for b, value := range all {
		if key := w.folder.key(dataKeys + b.Hash); stored[key] == 0 {
			puts = append(puts, plan.Change{Key: key, Value: value})
		}
	}
	_, err = w.write(ctx, puts, nil)
	return err
}

// prune deletes the records that are no longer retained, and then all blobs to which nothing refers, including those
// of a publisher that was killed. known saves reads.
func (w *writer) prune(ctx context.Context, known blobs) error {
	f := w.folder
	l, err := f.readLog(ctx)
	if err != nil || l.rollout != nil {
		return err
	}
	retained, pages := map[string]bool{}, map[blob]bool{}
	retain := func(more []blob) {
		for _, page := range more {
			pages[page], retained[f.key(dataKeys+page.Hash)] = true, true
		}
	}
	retain(l.Unwritten)
	for i, number := range l.numbers() {
		if i >= Retained && number != l.Current && number != l.records[l.Current].Previous {
			continue
		}
		r := l.records[number]
		retained[f.recordKey(number)] = true
		retain(r.Pages)
		if r.Merge == nil {
			continue
		}
		for _, optional := range [][]blob{r.Merge.Base, r.Merge.Replaced} {
			if err := f.load(ctx, known, optional); err == nil {
				retain(optional)
			} else if !errors.Is(err, errMissing) {
				return err
			}
		}
	}
	entries, err := f.loadEntries(ctx, known, slices.Collect(maps.Keys(pages)))
	if err != nil {
		return err
	}
	for _, e := range entries {
		retained[f.key(dataKeys+e.Hash)] = true
	}

	var deletions []plan.Change
	for _, kind := range []string{logKeys, dataKeys} {
		stored, err := w.revisions(ctx, f.key(kind))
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
