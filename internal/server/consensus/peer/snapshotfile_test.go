package peer

import (
	"errors"
	"os"
	"path/filepath"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/storage/staging"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// snapshotFile is a staging.Writer that stores a snapshot in a file, where a test can examine it.
type snapshotFile struct{ *os.File }

// receiveFiles makes p store each snapshot in Options.Dir, under the name that SnapshotFile returns.
func receiveFiles(p *Peers) {
	p.ReceiveInto(func() (staging.Writer, error) {
		file, err := os.CreateTemp(p.o.Dir, snapshotPrefix+"*"+partSuffix)
		if err != nil {
			return nil, err
		}
		return snapshotFile{file}, nil
	}, false)
}

func (f snapshotFile) Finish(at staging.EntryID) error {
	name := SnapshotFile(&pb.SnapshotMetadata{Index: &at.Index, Term: &at.Term})
	return durable.Replace(f.File, filepath.Join(filepath.Dir(f.Name()), name), nil)
}

func (f snapshotFile) Discard() error { return errors.Join(f.Close(), os.Remove(f.Name())) }
