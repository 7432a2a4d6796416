package member

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// receivedSnapshots are the snapshots from other members. Each is kept until it was installed or is out of date, so that
// the next start can install it after a crash.
//
// They are tables in the state machine's staging.Area. Versions up to 0.7.0 stored them in files instead. Such a file is
// never written here, but the log of an upgraded member may depend on one.
type receivedSnapshots struct {
	fs  vfs.FS
	dir string // directory of the files; "": there are none
}

func entryIDOf(m replica.Mark) staging.EntryID {
	return staging.EntryID{Index: m.Index, Term: m.Term}
}

func (r receivedSnapshots) path(at staging.EntryID) string {
	return r.fs.PathJoin(r.dir, peer.SnapshotFile(&raftpb.SnapshotMetadata{Term: &at.Term, Index: &at.Index}))
}

// find returns an error unless an earlier process has left an intact snapshot that can be restored. It changes no file,
// and must precede Machine.Activate.
func (r receivedSnapshots) find(machine *state.Machine, at staging.EntryID, budget *diskBudget) error {
	area := machine.Staging()
	skipped := area.Recover()
	if slices.Contains(area.Staged(), at) {
		return nil
	}
	info, err := r.fs.Stat(r.path(at))
	if err != nil {
		return errors.Join(fmt.Errorf("open received snapshot: %w", err), skipped)
	}
	// A restore that fills the disk would fail at every start. After an error here, a repair deletes the file first.
	if err := budget.claim(info.Size() + restoreMargin(info.Size())); err != nil {
		return err
	}
	return r.checkFile(machine, at)
}

// checkFile returns an error unless the file of a snapshot is intact, and contains what its name says.
func (r receivedSnapshots) checkFile(machine *state.Machine, at staging.EntryID) error {
	file, err := r.fs.Open(r.path(at))
	if err != nil {
		return fmt.Errorf("open received snapshot: %w", err)
	}
	index, term, err := machine.CheckSnapshot(file)
	if err == nil && (uint64(index) != at.Index || uint64(term) != at.Term) {
		err = fmt.Errorf("it is of entry %d of term %d, not of entry %d of term %d", index, term, at.Index, at.Term)
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("check received snapshot: %w", err)
	}
	return nil
}

// restore replaces the state by the snapshot at m.
func (r receivedSnapshots) restore(machine *state.Machine, m replica.Mark) error {
	err := machine.Staging().Install(entryIDOf(m))
	if errors.Is(err, staging.ErrNotStaged) && r.dir != "" {
		err = r.restoreFile(machine, entryIDOf(m))
	}
	if err != nil {
		return err
	}
	return r.drop(machine, m.Index)
}

func (r receivedSnapshots) restoreFile(machine *state.Machine, at staging.EntryID) error {
	file, err := r.fs.Open(r.path(at))
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("open received snapshot: %w", err)
	}
	if err != nil {
		return fmt.Errorf("open received snapshot: %w: this member was to be rebuilt from it; %s", err, rejoinAdvice)
	}
	return errors.Join(machine.Restore(file), file.Close())
}

// drop removes the snapshots up to an index.
func (r receivedSnapshots) drop(machine *state.Machine, upTo uint64) error {
	_, err := r.dropFiles(upTo)
	return errors.Join(err, machine.Staging().Drop(upTo))
}

// dropFiles removes the files of the snapshots up to an index, and reports whether there were any.
func (r receivedSnapshots) dropFiles(upTo uint64) (found bool, err error) {
	if r.dir == "" {
		return false, nil
	}
	files, err := r.fs.List(r.dir)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("list received snapshots: %w", err)
	}
	for _, name := range files {
		var at staging.EntryID
		_, err := fmt.Sscanf(name, "received-%x-%x", &at.Term, &at.Index)
		if err != nil || name != r.fs.PathBase(r.path(at)) || at.Index > upTo {
			continue
		}
		found = true
		if err := r.fs.Remove(r.path(at)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return found, fmt.Errorf("remove received snapshot: %w", err)
		}
	}
	return found, nil
}
