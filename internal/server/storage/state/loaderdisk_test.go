package state_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// The first records bypass the memtable and the cache. The state must not depend on that, and a command must be able
// to read them.
func TestLoader_BulkRecordsEqualIncrementalOnes(t *testing.T) {
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	snapshotAfterCrash := func(incremental bool) []byte {
		fs := vfs.NewCrashableMem()
		m, err := state.Open(state.Options{FS: fs, Dir: "table"})
		ok(err)
		defer m.Close()
		l, err := m.Load()
		ok(err)
		defer l.Close()
		ok(l.Add(record(2, 0, "first")))
		if incremental {
			ok(l.Commit())
		}
		for n := range 3000 {
			r := record(state.Revision(3+n/7), int32(n%7), fmt.Sprint("key", n%500))
			r.Value = bytes.Repeat([]byte{byte(n)}, n)
			if n%11 == 0 {
				r = &state.Record{Revision: r.Revision, Sub: r.Sub, Key: r.Key}
			}
			ok(l.Add(r))
		}
		keep := &pb.PutRequest{Key: []byte("key499"), IgnoreValue: true}
		out, err := l.Apply(state.Command{Kind: state.Put, Principal: state.Cluster, Request: keep})
		ok(err)
		if out.Refusal != nil || len(out.Events) != 1 || len(out.Events[0].Pair) < 2999 {
			t.Fatalf("the put has not kept the loaded value: %+v", out)
		}
		ok(l.Finish(state.Genesis{Cluster: 1, Index: 1, Term: 1}))

		after, err := state.Open(state.Options{FS: fs.CrashClone(vfs.CrashCloneCfg{}), Dir: "table"})
		ok(err)
		defer after.Close()
		var snapshot bytes.Buffer
		_, err = after.WriteSnapshot(&snapshot)
		ok(err)
		return snapshot.Bytes()
	}
	if !bytes.Equal(snapshotAfterCrash(false), snapshotAfterCrash(true)) {
		t.Error("the snapshots differ")
	}
}
