package mvcc

import (
	"fmt"
	"hash/maphash"
	"runtime"
	"runtime/metrics"
	"testing"
)

// BenchmarkMark measures how much CPU time the garbage collector needs to mark a million keys.
func BenchmarkMark(b *testing.B) {
	s := storeOf(1_000_000)
	runtime.GC()
	before := markSeconds()
	for b.Loop() {
		runtime.GC()
	}
	b.ReportMetric((markSeconds()-before)/float64(b.N)*1000, "cpu-ms/op")
	runtime.KeepAlive(s)
}

// storeOf returns a store without a table, with keys that were put once, in random order.
func storeOf(keys int) *Store {
	s := new(Store)
	s.index.seed = maphash.MakeSeed()
	records := make([]*record, keys)
	for i := range records {
		at := Position{Main: Revision(i + 2)}
		key := fmt.Sprintf("/registry/pods/default/pod-%016x", uint64(i)*0x9e3779b97f4a7c15)
		records[i], _ = newRecord([]byte(key), at, meta{create: at.Main, number: 1}, "")
		s.index.insert(records[i])
	}
	sortRecords(records)
	s.writer.tree.build(records, (*record).exists)
	return s
}

func markSeconds() (sum float64) {
	samples := []metrics.Sample{
		{Name: "/cpu/classes/gc/mark/assist:cpu-seconds"},
		{Name: "/cpu/classes/gc/mark/dedicated:cpu-seconds"},
		{Name: "/cpu/classes/gc/mark/idle:cpu-seconds"},
	}
	metrics.Read(samples)
	for _, s := range samples {
		sum += s.Value.Float64()
	}
	return sum
}
