package replica

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/server/consensus/wal"
)

// Damage to the end of a log can be distinguished from a torn write only once the
// log has recorded that everything in it was synced.
func TestIdleMember_RecordsOnceThatItsLogIsSynced(t *testing.T) {
	metrics := new(metric.Registry)
	r, err := Open(newSum(1), Options[uint64]{ID: 1, Log: LogOptions{Fresh: true, WAL: wal.Options{
		FS: vfs.NewMem(), Dir: "log", Metrics: metrics,
	}}})
	if err != nil {
		t.Fatal(err)
	}
	s := r.Stepper()
	defer s.Stop()
	idle := func() (synced uint64) {
		for range 3 * r.o.Core.ElectionTicks {
			s.Tick()
			runUntilIdle(t, s)
		}
		synced = uint64(metrics.Value("etcd_disk_wal_fsync_duration_seconds"))
		return synced
	}

	idle()
	w := s.Propose(number(7))
	before := idle()
	if _, err, done := w.Outcome(); err != nil || !done {
		t.Fatalf("the command has no result: %v", err)
	}
	if r.loop.unmarked {
		t.Error("the idle log has not recorded that it is synced")
	}
	if after := idle(); after != before {
		t.Errorf("an idle member synced its log %d times", after-before)
	}
}
