package peer

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Old data directories may have received snapshots as files, which a member restores at its start. New snapshots go to
// the state machine instead; see Peers.ReceiveInto.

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
