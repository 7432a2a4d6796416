package state

import (
	"fmt"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// registerMetrics registers what is read from the current view.
func (m *Machine) registerMetrics(r *metric.Registry) {
	r.GaugeFunc("etcd_mvcc_db_total_size_in_bytes", "Size of the storage engine on disk, in bytes.", func() float64 {
		total, _ := m.Size()
		return float64(total)
	})
	r.GaugeFunc("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of the live data, in bytes.", func() float64 {
		_, used := m.Size()
		return float64(used)
	})
	r.GaugeFunc("etcd_debugging_mvcc_keys_total", "Number of keys.", func() float64 {
		all, err := m.View().Range(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
		if err != nil {
			return math.NaN()
		}
		return float64(all.Count)
	})
	r.GaugeFunc("etcd_debugging_mvcc_current_revision", "Revision of the store.", func() float64 { return float64(m.View().Revision) })
	r.GaugeFunc("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction; -1 if there was no compaction.", func() float64 {
		return float64(m.View().Compacted)
	})
	r.CounterFunc("kvorum_block_cache_hits_total", "Blocks that the storage engine found in its cache.", func() float64 {
		hits, _ := m.blockLookups()
		return float64(hits)
	})
	r.CounterFunc("kvorum_block_cache_misses_total", "Blocks that the storage engine read from a file.", func() float64 {
		_, misses := m.blockLookups()
		return float64(misses)
	})
	r.GaugesFunc("etcd_debugging_server_alarms", "1 for each active alarm.", func(yield func(float64, ...string)) {
		for _, a := range m.View().Alarms(pb.AlarmType_NONE) {
			yield(1, fmt.Sprintf("%x", a.MemberID), a.Alarm.String())
		}
	}, "server_id", "alarm_type")
}
