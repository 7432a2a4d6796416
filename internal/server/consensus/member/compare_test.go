package member

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// While a leader hashes all its keys, nothing else of its next term begins, such as the time of leases. So the hash has
// to end with the term.
func TestChecksums_EndWithTheirContext(t *testing.T) {
	m, err := Open(testOptions(vfs.NewMem(), true, keepFew))
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	if _, err := m.Propose(t.Context(), command(t, state.Put, &pb.PutRequest{Key: []byte("k")})); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := m.checksums.own(ctx, m.View().Revision); err != nil {
		t.Error(err)
	}
	cancel()
	if _, err := m.checksums.own(ctx, m.View().Revision); !errors.Is(err, context.Canceled) {
		t.Errorf("after its end: %v", err)
	}
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}
}
