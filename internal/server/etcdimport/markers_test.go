package etcdimport

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
)

// A snapshot has a marker if its last revision has no change.
func TestMarkers_CompleteTheHashOfEtcd(t *testing.T) {
	r := newReplay(t, 7)
	must(t, applyAll(t, r, entriesOf(t, &pb.InternalRaftRequest{Put: &pb.PutRequest{Key: []byte("k")}})))
	must(t, r.loader.Skip(1000))
	must(t, r.loader.Finish(genesis(1, []etcdMember{{ID: 1, PeerURLs: []string{"http://localhost:2380"}}})))
	snapshot, err := r.machine.Snapshot()
	must(t, err)
	defer snapshot.Close()
	w, err := etcdsnapshot.NewWriter(t.Context(), snapshot)
	must(t, err)
	var database bytes.Buffer
	size, err := w.WriteTo(&database)
	must(t, err)
	file, err := etcdfile.Open(bytes.NewReader(database.Bytes()), size)
	must(t, err)

	rehearsed := new(rehearsal)
	rehearsed.setView(r.machine.View())
	if rehearsed.markers, err = (&source{file: file}).readMarkers(); len(rehearsed.markers) != 1 {
		t.Fatalf("the markers: %v, %v", rehearsed.markers, err)
	}
	for _, revision := range []int64{2, 1000} {
		want, err := file.HashKV(revision)
		must(t, err)
		if got, err := rehearsed.hash(t.Context(), keyHash{Revision: revision}); err != nil || got.Sum != want.Hash {
			t.Errorf("the hash at revision %d is %x (%v), and %x in etcd", revision, got.Sum, err, want.Hash)
		}
	}
}
