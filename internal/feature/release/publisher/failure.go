package publisher

import (
	"context"
	"errors"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// A Failure is a rollout that has failed with changes that are proposed again.
type Failure struct {
	Release  int64    `json:"release"`
	Machines []string `json:"machines" doc:"Those on which it has failed, or else those that have tried it."`
	Reason   string   `json:"reason"`
}

// FindFailure returns the newest failed rollout whose changes are all among some, or nil. A pipeline applies a bad file again
// together with the next edit, so equality would not suffice. It finds none if the user may not read the releases.
func (f Folder) FindFailure(ctx context.Context, changes []plan.Change) (*Failure, error) {
	if len(changes) == 0 || release.CheckFolder(f.Prefix) != nil || f.CheckAccess(ctx) != nil {
		return nil, nil
	}
	l, err := f.ReadLog(ctx)
	if release.IsDenial(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return f.findFailure(ctx, l, changes)
}

func (f Folder) findFailure(ctx context.Context, l release.Log, changes []plan.Change) (*Failure, error) {
	var failed []release.Record
	seen := map[string]bool{} // changes that have passed their stages or failed, by their hash
	for _, number := range l.Numbers() {
		r := l.Records[number]
		if r.Attempt == nil || (r.Status != release.Released && r.Status != release.Failed) || seen[r.Attempt.Changes] {
			continue
		}
		seen[r.Attempt.Changes] = true
		if r.Status == release.Failed {
			failed = append(failed, r)
		}
	}
	if len(failed) == 0 {
		return nil, nil
	}
	all := release.Blobs{}
	proposed := addChanges(all, f.Prefix, changes)
	hash := release.HashOf(all.AddPages(proposed))
	for _, r := range failed {
		if r.Attempt.Changes == hash {
			return failureOf(r), nil
		}
		tried, err := f.loadChanges(ctx, all, l, r)
		if err != nil && !errors.Is(err, release.ErrMissing) {
			return nil, err
		}
		if len(tried) > 0 && proposed.Includes(tried) {
			return failureOf(r), nil
		}
	}
	return nil, nil
}

// loadChanges returns the changes of a release outside its subfolders, or nil if its predecessor is no longer retained. It
// reads only the pages in which the two differ.
func (f Folder) loadChanges(ctx context.Context, all release.Blobs, l release.Log, r release.Record) (release.Manifest, error) {
	previous, ok := l.Records[r.Previous]
	if !ok && r.Previous != 0 {
		return nil, nil
	}
	load := func(one, other release.Record) (release.Manifest, error) {
		one.Pages = slices.DeleteFunc(slices.Clone(one.Pages), func(page release.Blob) bool { return slices.Contains(other.Pages, page) })
		return f.loadContent(ctx, all, one, other.LeftOut(nil))
	}
	before, errBefore := load(previous, r)
	after, errAfter := load(r, previous)
	if err := errors.Join(errBefore, errAfter); err != nil {
		return nil, err
	}
	changes := release.Manifest{}
	for _, name := range differing(before, after) {
		changes[name] = after[name]
	}
	return changes, nil
}

func failureOf(r release.Record) *Failure {
	machines := r.Attempt.Blamed()
	if len(machines) == 0 {
		machines = r.Attempt.Machines
	}
	return &Failure{Release: r.Number, Machines: append([]string{}, machines...), Reason: r.Reason}
}
