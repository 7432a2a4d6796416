package release

import (
	"context"
	"errors"
	"slices"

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
	if len(changes) == 0 || CheckFolder(f.Prefix) != nil || f.checkAccess(ctx) != nil {
		return nil, nil
	}
	l, err := f.readLog(ctx)
	if isDenial(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return f.findFailure(ctx, l, changes)
}

func (f Folder) findFailure(ctx context.Context, l log, changes []plan.Change) (*Failure, error) {
	var failed []record
	seen := map[string]bool{} // changes that have passed their stages or failed, by their hash
	for _, number := range l.numbers() {
		r := l.records[number]
		if r.Attempt == nil || (r.Status != Released && r.Status != Failed) || seen[r.Attempt.Changes] {
			continue
		}
		seen[r.Attempt.Changes] = true
		if r.Status == Failed {
			failed = append(failed, r)
		}
	}
	if len(failed) == 0 {
		return nil, nil
	}
	all := blobs{}
	proposed := all.addChanges(f.Prefix, changes)
	hash := hashOf(all.addPages(proposed))
	for _, r := range failed {
		if r.Attempt.Changes == hash {
			return r.failure(), nil
		}
		tried, err := f.loadChanges(ctx, all, l, r)
		if err != nil && !errors.Is(err, errMissing) {
			return nil, err
		}
		if len(tried) > 0 && proposed.includes(tried) {
			return r.failure(), nil
		}
	}
	return nil, nil
}

// loadChanges returns the changes of a release outside its subfolders, or nil if its predecessor is no longer retained. It
// reads only the pages in which the two differ.
func (f Folder) loadChanges(ctx context.Context, all blobs, l log, r record) (manifest, error) {
	previous, ok := l.records[r.Previous]
	if !ok && r.Previous != 0 {
		return nil, nil
	}
	load := func(one, other record) (manifest, error) {
		one.Pages = slices.DeleteFunc(slices.Clone(one.Pages), func(page blob) bool { return slices.Contains(other.Pages, page) })
		return f.loadContent(ctx, all, one, other.leftOut(nil))
	}
	before, errBefore := load(previous, r)
	after, errAfter := load(r, previous)
	if err := errors.Join(errBefore, errAfter); err != nil {
		return nil, err
	}
	changes := manifest{}
	for _, name := range differing(before, after) {
		changes[name] = after[name]
	}
	return changes, nil
}

// includes reports whether a manifest of changes has all those of another.
func (m manifest) includes(other manifest) bool {
	for name, value := range other {
		if own, ok := m[name]; !ok || own != value {
			return false
		}
	}
	return true
}

func (r record) failure() *Failure {
	machines := r.Attempt.blamed()
	if len(machines) == 0 {
		machines = r.Attempt.Machines
	}
	return &Failure{Release: r.Number, Machines: append([]string{}, machines...), Reason: r.Reason}
}
