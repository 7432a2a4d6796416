package member

import (
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestNewCluster_ServesInTheNewestFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := testOptions(vfs.NewMem(), true, keepAll)
		o.Genesis.Format = 1
		m, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		r := start(m)
		for s := m.Status(); s.Recovery != nil; s = m.Status() { // as a request waits
			<-s.Recovery
		}
		if format := m.View().Format; format != state.Format {
			t.Errorf("serves in format %d, want %d", format, state.Format)
		}
		if err := r.shutdown(); err != nil {
			t.Error(err)
		}
	})
}
