package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// commitFile records the newest committed entry before that entry is applied. After a
// crash, a member without a quorum learns from it how much of its log it has served.
//
// The log cannot do this: it stores the commit index with the next entries, and an apply
// would have to wait for the sync in progress to store it earlier. This file is never
// synced. It survives the process, but a power loss may leave it old, missing or empty.
// RecordedCommit uses it to detect a truncated log.
//
// If the file is unreadable or damaged, the member cannot tell what it has served. It then
// replays entries that may precede the lost one, and the next start must not take those for
// the newest. So they are recorded with the term 0 until the member has recovered.
//
// The file contains the index and the term, 8 bytes each, and the CRC-32C of the log's
// identity followed by these, 4 bytes, all little-endian.
type commitFile struct {
	fs   vfs.FS
	path string
	seed uint32   // checksum of the identity
	file vfs.File // nil before the first write
	data [commitFileBytes]byte

	lost bool // set by load: the newest entry was lost to a fault of the disk
}

const commitFileBytes = 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func newCommitFile(o wal.Options) *commitFile {
	fs := o.FS
	if fs == nil {
		fs = vfs.Default
	}
	return &commitFile{fs: fs, path: fs.PathJoin(o.Dir, "commit"), seed: crc32.Checksum(o.Identity[:], castagnoli)}
}

// load reads the file into data, and reports whether it is valid.
func (f *commitFile) load() bool {
	file, err := f.fs.Open(f.path)
	if err != nil {
		f.lost = !errors.Is(err, os.ErrNotExist)
		return false
	}
	defer file.Close()
	n, err := file.ReadAt(f.data[:], 0)
	if n < len(f.data) || f.data == [commitFileBytes]byte{} {
		f.lost = err != nil && !errors.Is(err, io.EOF)
		return false
	}
	valid := binary.LittleEndian.Uint32(f.data[16:]) == f.checksum()
	f.lost = !valid || binary.LittleEndian.Uint64(f.data[8:]) == 0
	return valid
}

// read returns the index of the recorded entry if log contains it, and otherwise 0.
func (f *commitFile) read(log raft.Storage) uint64 {
	if !f.load() || f.lost {
		return 0
	}
	b := f.data[:]
	index := binary.LittleEndian.Uint64(b)
	if term, err := log.Term(index); err != nil || term != binary.LittleEndian.Uint64(b[8:]) {
		return 0
	}
	return index
}

// write records an entry. recovered says that the member has applied all that it served before its start.
func (f *commitFile) write(e *pb.Entry, recovered bool) (err error) {
	if f.file == nil {
		if f.file, err = f.fs.OpenReadWrite(f.path, vfs.WriteCategoryUnspecified); err != nil {
			return fmt.Errorf("replica: record the commit index: %w", err)
		}
	}
	term := e.GetTerm()
	if f.lost && !recovered {
		term = 0
	}
	binary.LittleEndian.PutUint64(f.data[0:], e.GetIndex())
	binary.LittleEndian.PutUint64(f.data[8:], term)
	binary.LittleEndian.PutUint32(f.data[16:], f.checksum())
	if _, err := f.file.WriteAt(f.data[:], 0); err != nil {
		return fmt.Errorf("replica: record the commit index: %w", err)
	}
	return nil
}

func (f *commitFile) checksum() uint32 { return crc32.Update(f.seed, castagnoli, f.data[:16]) }

func (f *commitFile) close() {
	if f.file != nil {
		_ = f.file.Close() // nothing depends on it being durable
	}
}

// withCommit is a log whose commit index is known to be at least commit.
type withCommit struct {
	raft.Storage
	commit uint64
}

func (s withCommit) InitialState() (*pb.HardState, *pb.ConfState, error) {
	hard, members, err := s.Storage.InitialState()
	if err == nil {
		hard.Commit = new(max(hard.GetCommit(), s.commit))
	}
	return hard, members, err
}
