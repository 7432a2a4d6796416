package wal

import "github.com/kvorum/kvorum/internal/monitoring/metric"

type metrics struct {
	syncSeconds, writeSeconds *metric.Histogram
	writtenBytes              *metric.Gauge
}

// SyncSeconds returns the histogram of r that measures how long it takes to make a batch of a log
// durable.
func SyncSeconds(r *metric.Registry) *metric.Histogram {
	return r.Histogram("etcd_disk_wal_fsync_duration_seconds", "Time to sync a batch of the write-ahead log (fsync).", metric.Doubling(0.001, 14))
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		syncSeconds:  SyncSeconds(r),
		writeSeconds: r.Histogram("etcd_disk_wal_write_duration_seconds", "Time to write a batch of the log.", metric.Doubling(0.001, 14)),
		writtenBytes: r.Gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log."),
	}
}
