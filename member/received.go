package member

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/base/pagecache"
	"github.com/kvorum/kvorum/internal/base/sparse"
	"github.com/kvorum/kvorum/peer"
	"github.com/kvorum/kvorum/replica"
	"github.com/kvorum/kvorum/state"
)

// receivedSnapshots are the files of snapshots from other members. A file is kept until it was restored or is out of
// date, so that the next start can restore it after a crash. The exception is a nearly full disk: see the method open.
type receivedSnapshots struct {
	fs     vfs.FS
	dir    string      // "": this member receives none
	budget *diskBudget // nil: space is unlimited
}

// check returns an error unless the file contains the snapshot that at describes.
func (r receivedSnapshots) check(machine *state.Machine, at *raftpb.SnapshotMetadata, name string) error {
	file, err := r.fs.Open(name)
	if err != nil {
		return fmt.Errorf("open received snapshot: %w", err)
	}
	index, term, err := machine.CheckSnapshot(file)
	if err == nil && (uint64(index) != at.GetIndex() || uint64(term) != at.GetTerm()) {
		err = fmt.Errorf("it is of entry %d of term %d, not of entry %d of term %d", index, term, at.GetIndex(), at.GetTerm())
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("check received snapshot: %w", err)
	}
	return nil
}

// restore replaces the state by the snapshot at m.
func (r receivedSnapshots) restore(machine *state.Machine, m replica.Mark) error {
	if r.dir == "" {
		return errors.New("this member keeps no snapshots of others")
	}
	name := peer.SnapshotFile(&raftpb.SnapshotMetadata{Term: &m.Term, Index: &m.Index})
	file, err := r.open(r.fs.PathJoin(r.dir, name))
	if err != nil {
		return fmt.Errorf("open received snapshot: %w: this member was to be rebuilt from it; %s", err, rejoinAdvice)
	}
	if err := errors.Join(machine.Restore(file), file.Close()); err != nil {
		return err
	}
	return r.drop(state.Index(m.Index))
}

// open opens a snapshot for its restore. If the disk cannot hold the old table, the snapshot and the new table without
// becoming almost full, reading consumes the file. After a crash, the table is then behind the log, and the next start
// repairs it. Nothing is lost, because the member acknowledges a snapshot only after the restore.
func (r receivedSnapshots) open(name string) (io.ReadCloser, error) {
	info, err := r.fs.Stat(name)
	if err != nil {
		return nil, err
	}
	if b := r.budget; b != nil {
		needed := info.Size() + restoreMargin(info.Size()) + b.usage(b.dir).fullBelow
		if b.claim(needed) != nil && sparse.Supported(name) {
			return sparse.Consume(name)
		}
	}
	file, err := r.fs.Open(name)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{pagecache.ReadOnce(file), file}, nil
}

// drop removes the snapshots up to an index that the state has passed.
func (r receivedSnapshots) drop(upTo state.Index) error {
	if r.dir == "" {
		return nil
	}
	files, err := r.fs.List(r.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list received snapshots: %w", err)
	}
	for _, name := range files {
		var term, index uint64
		_, err := fmt.Sscanf(name, "received-%x-%x", &term, &index)
		if err != nil || name != peer.SnapshotFile(&raftpb.SnapshotMetadata{Term: &term, Index: &index}) || index > uint64(upTo) {
			continue
		}
		if err := r.fs.Remove(r.fs.PathJoin(r.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove received snapshot: %w", err)
		}
	}
	return nil
}
