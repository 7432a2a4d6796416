package replica

import (
	"encoding/hex"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// The samples have the format of version 0.7.0, which introduced the term 0 for a member that has lost the file.
func TestCommitFile_KeepsItsFormat(t *testing.T) {
	for sample, lost := range map[string]bool{
		"0700000000000000" + "0300000000000000" + "10ad8fb9": false,
		"0700000000000000" + "0000000000000000" + "792acb62": true,
	} {
		o := wal.Options{FS: vfs.NewMem(), Identity: [16]byte{1}}
		written, read := newCommitFile(o), newCommitFile(o)
		written.lost = lost
		if err := written.write(&pb.Entry{Index: new(uint64(7)), Term: new(uint64(3))}, false); err != nil {
			t.Fatal(err)
		}
		written.close()
		if valid := read.load(); !valid || read.lost != lost || hex.EncodeToString(read.data[:]) != sample {
			t.Errorf("got %x (valid: %t, lost: %t), want %s", read.data, valid, read.lost, sample)
		}
	}
}
