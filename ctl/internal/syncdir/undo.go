package syncdir

import (
	"context"
	"slices"

	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/release"
)

// trialOf identifies a release in the store of a snapshot.
func (j *job) trialOf(keys *release.Snapshot, number int64) folder.Trial {
	return folder.Trial{Folder: j.from(), History: keys.Lineage.String(), Release: number}
}

// endTrial settles the candidate that this process or an earlier one has installed, unless the snapshot still has it. It
// restores the previous files unless that candidate was promoted.
func (j *job) endTrial(ctx context.Context, keys *release.Snapshot, logf logFunc) error {
	var restorations []change
	for _, o := range slices.Backward(j.outputs) { // a file may lie in the directory
		pending, err := o.undo().Pending()
		isPromoted := false
		if err == nil && pending.Release != 0 && pending == j.trialOf(keys, pending.Release) {
			isPromoted, err = keys.WasPromoted(ctx, pending.Release)
		}
		switch {
		case err != nil:
			return err
		case pending == folder.Trial{}, pending.Folder != j.from():
		case isPromoted:
			if err := o.undo().Discard(); err != nil {
				return err
			}
		case pending != j.trialOf(keys, keys.Release):
			restorations = append(restorations, restoration{o, logf})
		}
	}
	err := j.commit(restorations)
	j.restored = j.restored || j.installed
	j.reverted = j.restored
	return err
}

// A restoration is the change that takes a candidate back.
type restoration struct {
	output output
	logf   logFunc
}

func (restoration) discard() {}

func (r restoration) commit() (bool, error) {
	if d, ok := r.output.(*directory); ok {
		d.written = nil
	}
	changed, err := r.output.undo().Restore()
	if changed && err == nil {
		r.logf("%s: restored as it was before the candidate", r.output.path())
	}
	return changed, err
}
