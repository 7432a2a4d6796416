package peer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// A member passes snapshots to its state machine; see Peers.ReceiveInto. Other users of this package receive them as
// files, as members of versions up to 0.7.0 do.

const (
	partSuffix     = ".part"
	snapshotPrefix = "received-"
)

// SnapshotFile returns the name of a received snapshot's file in Options.Dir.
func SnapshotFile(m *pb.SnapshotMetadata) string {
	return fmt.Sprintf("%s%016x-%016x", snapshotPrefix, m.GetTerm(), m.GetIndex())
}

// prepareDir creates the directory for snapshots, or removes unfinished ones
// from it.
func prepareDir(dir string) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return failure("make directory for snapshots", err)
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return failure("read directory for snapshots", err)
	}
	for _, f := range files {
		if strings.HasPrefix(f.Name(), snapshotPrefix) && strings.HasSuffix(f.Name(), partSuffix) {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
				return failure("remove unfinished snapshot", err)
			}
		}
	}
	return nil
}

// snapshotFile is a staging.Writer that stores a snapshot in a file.
type snapshotFile struct {
	*os.File
	finished string // the final path, set by Finish
}

func createSnapshotFile(dir string) (staging.Writer, error) {
	file, err := os.CreateTemp(dir, snapshotPrefix+"*"+partSuffix)
	if err != nil {
		return nil, err
	}
	return &snapshotFile{File: file}, nil
}

// Finish renames the file. The final name may be that of an earlier transfer, whose snapshot is not restored yet, so it
// is not removed on an error.
func (f *snapshotFile) Finish(at staging.EntryID) error {
	f.finished = filepath.Join(filepath.Dir(f.Name()), SnapshotFile(&pb.SnapshotMetadata{Index: &at.Index, Term: &at.Term}))
	return durable.Replace(f.File, f.finished, nil)
}

func (f *snapshotFile) Discard() error { return errors.Join(f.Close(), os.Remove(f.Name())) }
