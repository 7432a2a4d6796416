package publisher

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

// A Failure is a rollout that has failed with changes that are proposed again.
type Failure struct {
	Folder   string   `json:"folder" doc:"The folder of the release, which may be an outer folder or a subfolder."`
	Release  int64    `json:"release"`
	Machines []string `json:"machines" doc:"Those on which it has failed, or else those that have tried it."`
	Reason   string   `json:"reason"`
}

// Summary describes the failure without its reason, which may quote a value.
func (f *Failure) Summary() string {
	return fmt.Sprintf("these changes have failed in the rollout of release %d of %.200q", f.Release, f.Folder)
}

// FindFailure returns a failed rollout that some changes repeat, or nil. It searches each folder that contains a changed key, and whose
// releases the user may read. f.Prefix may be any prefix.
func (f Folder) FindFailure(ctx context.Context, changes []plan.Change) (*Failure, error) {
	coverage := f.Coverage()
	for _, key := range (Proposal{Changes: changes}).sortedKeys() {
		if _, err := coverage.Of(ctx, key); err != nil {
			return nil, err
		}
	}
	for _, f.Prefix = range slices.Sorted(maps.Keys(coverage.known)) {
		if release.CheckFolder(f.Prefix) != nil || f.CheckAccess(ctx) != nil {
			continue
		}
		var found *Failure
		l, err := f.ReadLog(ctx)
		if err == nil {
			found, err = f.findFailure(ctx, l, changes)
		}
		if found != nil || (err != nil && !release.IsDenial(err)) {
			return found, err
		}
	}
	return nil, nil
}

// findFailure returns the folder's newest failed rollout that some changes repeat, or nil. They repeat it if they make one of its
// changes, and the folder then has all of them. Equality would not suffice: a pipeline applies a bad file again together with the
// next edit, or after a harmless part of it has been written.
func (f Folder) findFailure(ctx context.Context, l release.Log, changes []plan.Change) (*Failure, error) {
	failed := failedRollouts(l)
	if len(failed) == 0 {
		return nil, nil
	}
	all := release.Blobs{}
	isOutside := func(c plan.Change) bool { return !strings.HasPrefix(c.Key, f.Prefix) }
	proposed := addChanges(all, f.Prefix, slices.DeleteFunc(slices.Clone(changes), isOutside))
	hash := release.HashOf(all.AddPages(proposed))
	readStored := sync.OnceValues(func() (release.Manifest, error) {
		kvs, _, err := f.Read(ctx, f.Prefix)
		stored, _ := all.AddFolder(f.Prefix, kvs, nil)
		return stored, err
	})
	for _, r := range failed {
		if r.Attempt.Changes == hash {
			return f.failureOf(r), nil
		}
		tried, err := f.loadChanges(ctx, all, l, r)
		if err != nil && !errors.Is(err, release.ErrMissing) {
			return nil, err
		}
		rest, overlaps := remainder(tried, proposed)
		if !overlaps {
			continue
		}
		if len(rest) > 0 {
			stored, err := readStored()
			if err != nil && !release.IsDenial(err) {
				return nil, err
			}
			maps.DeleteFunc(rest, func(name string, value release.Blob) bool { return err == nil && stored[name] == value })
		}
		if len(rest) == 0 {
			return f.failureOf(r), nil
		}
	}
	return nil, nil
}

// failedRollouts returns the failed releases whose changes have not been tried since, newest first.
func failedRollouts(l release.Log) (failed []release.Record) {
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
	return failed
}

// remainder returns the tried changes that are not proposed. overlaps says that some are, and that no key gets another value.
func remainder(tried, proposed release.Manifest) (rest release.Manifest, overlaps bool) {
	rest = release.Manifest{}
	for name, value := range tried {
		if other, ok := proposed[name]; !ok {
			rest[name] = value
		} else if other != value {
			return nil, false
		}
	}
	return rest, len(rest) < len(tried)
}

// loadChanges returns the changes of a release, or nil if its predecessor is no longer retained. Outside subfolders, it
// reads only the pages in which the two differ.
func (f Folder) loadChanges(ctx context.Context, all release.Blobs, l release.Log, r release.Record) (release.Manifest, error) {
	previous, ok := l.Records[r.Previous]
	if !ok && r.Previous != 0 {
		return nil, nil
	}
	before, errBefore := f.loadUnshared(ctx, all, previous, r, nil)
	after, errAfter := f.loadUnshared(ctx, all, r, previous, nil)
	replaced, written, errWrites := f.loadWrites(ctx, all, r)
	if err := errors.Join(errBefore, errAfter, errWrites); err != nil {
		return nil, err
	}
	changes := release.Manifest{}
	for _, name := range differing(before, after) {
		changes[name] = after[name]
	}
	for name := range replaced {
		changes[name] = written[name]
	}
	return changes, nil
}

func (f Folder) failureOf(r release.Record) *Failure {
	machines := r.Attempt.Blamed()
	if len(machines) == 0 {
		machines = r.Attempt.Machines
	}
	return &Failure{Folder: f.Prefix, Release: r.Number, Machines: append([]string{}, machines...), Reason: r.Reason}
}
