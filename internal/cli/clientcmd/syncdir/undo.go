package syncdir

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

// sharedMemory is a directory in memory that every user may write.
const sharedMemory = "/dev/shm"

// newVault returns the place for the originals that the candidates of all jobs replace.
func (s *syncer) newVault() folder.Vault {
	v := folder.Vault{InMemory: sharedMemory, Warn: func(text string) { s.logf("Warning: %s", folder.PrintableLine(text)) }}
	if state := stateDirectory(); filepath.IsAbs(state) {
		v.Dirs = append(v.Dirs, filepath.Join(state, "kvorum-sync"))
	}
	v.Dirs = append(v.Dirs, os.TempDir())
	for _, j := range s.jobs {
		for _, o := range j.outputs {
			v.Trees = append(v.Trees, o.tree())
		}
	}
	return v
}

// stateDirectory returns the directory in which the user's programs keep their state. It is relative if there is none.
func stateDirectory() string {
	switch state := os.Getenv("XDG_STATE_HOME"); {
	case filepath.IsAbs(state):
		return state
	case os.Geteuid() == 0:
		return "/var/lib"
	}
	return filepath.Join(os.Getenv("HOME"), ".local/state")
}

// trialOf identifies a release in the store of a snapshot.
func (j *job) trialOf(keys *subscriber.Snapshot, number int64) folder.Trial {
	return folder.Trial{Folder: j.from(), History: keys.Lineage.String(), Release: number}
}

// endTrial settles the candidate that this process or an earlier one has installed, unless the snapshot still has it. It
// restores the previous files unless that candidate was promoted.
func (j *job) endTrial(ctx context.Context, s *syncer, keys *subscriber.Snapshot) error {
	var restorations []change
	for _, o := range slices.Backward(j.outputs) { // a file may lie in the directory
		undo := o.undo(&s.vault)
		pending, err := undo.Pending()
		isPromoted := false
		if err == nil && pending.Release != 0 && pending == j.trialOf(keys, pending.Release) {
			isPromoted, err = keys.WasPromoted(ctx, pending.Release)
		}
		switch {
		case err != nil:
			return err
		case pending == folder.Trial{}, pending.Folder != j.from():
		case isPromoted:
			if err := undo.Discard(); err != nil {
				return err
			}
		case pending != j.trialOf(keys, keys.Release):
			restorations = append(restorations, restoration{o, undo, s.logf})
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
	undo   folder.Undo
	logf   logFunc
}

func (restoration) discard() {}

func (r restoration) commit() (bool, error) {
	if d, ok := r.output.(*directory); ok {
		d.written = nil
	}
	changed, err := r.undo.Restore()
	if changed && err == nil {
		r.logf("%s: restored as it was before the candidate", r.output.path())
	}
	return changed, err
}
