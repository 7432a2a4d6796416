package member

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestMetrics_CountCommandsOfEachEntry(t *testing.T) {
	options := testOptions(vfs.NewMem(), true, keepFew)
	options.Metrics = new(metric.Registry)
	m, err := Open(options)
	if err != nil {
		t.Fatal(err)
	}
	r := start(m)
	if _, err := r.Propose(t.Context(), command(t, state.Put, &pb.PutRequest{Key: []byte("a")})); err != nil {
		t.Error(err)
	}
	if n, sum, _ := options.Metrics.Histogram("kvorum_entry_commands", "", nil).Read(); n != 1 || sum != 1 {
		t.Errorf("%v commands in %d entries", sum, n)
	}
	if err := r.shutdown(); err != nil {
		t.Error(err)
	}
}
