package member

import "github.com/kvorum/kvorum/internal/monitoring/metric"

// metrics of what this member applied, and of its table.
type metrics struct {
	puts, deletes     *metric.Counter // keys written and deleted, including by transactions
	txns              *metric.Counter
	putBytes          *metric.Gauge
	applySeconds      *metric.Family[metric.Histogram]
	slowApplies       *metric.Counter
	leasesGranted     *metric.Counter
	leasesRevoked     *metric.Counter
	leaseTTL          *metric.Histogram
	learnerPromotions *metric.Counter
	restoring         *metric.Gauge // 1 while a snapshot is being restored

	commitSeconds   *metric.Histogram
	defragSeconds   *metric.Histogram
	defragmenting   *metric.Gauge
	snapshotSeconds *metric.Histogram
	hashSeconds     *metric.Histogram
	compactionStep  *metric.Histogram // milliseconds
	compactionTime  *metric.Histogram // milliseconds
	lastCompaction  *metric.Gauge     // Unix time
}

func newMetrics(r *metric.Registry) metrics {
	return metrics{
		puts:              r.Counter("etcd_mvcc_put_total", "Puts applied by this member."),
		deletes:           r.Counter("etcd_mvcc_delete_total", "Keys deleted by this member."),
		txns:              r.Counter("etcd_mvcc_txn_total", "Transactions applied by this member."),
		putBytes:          r.Gauge("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values written."),
		applySeconds:      r.Histograms("etcd_server_apply_duration_seconds", "Time to apply a command.", metric.Doubling(0.0001, 20), "version", "op", "success"),
		slowApplies:       r.Counter("etcd_server_slow_apply_total", "Commands that were slow to apply."),
		leasesGranted:     r.Counter("etcd_debugging_lease_granted_total", "Leases granted."),
		leasesRevoked:     r.Counter("etcd_debugging_lease_revoked_total", "Leases revoked."),
		leaseTTL:          r.Histogram("etcd_debugging_lease_ttl_total", "TTLs of granted leases, in seconds.", metric.Doubling(1, 24)),
		learnerPromotions: r.Counter("etcd_server_learner_promote_successes", "Learners promoted to voters."),
		restoring:         r.Gauge("etcd_server_snapshot_apply_in_progress_total", "1 while a snapshot from another member is being applied."),

		commitSeconds:   r.Histogram("etcd_disk_backend_commit_duration_seconds", "Time to commit and flush changes to the storage engine. Writes do not wait for it.", metric.Doubling(0.001, 14)),
		defragSeconds:   r.Histogram("etcd_disk_backend_defrag_duration_seconds", "Duration of a defragmentation.", metric.Doubling(0.1, 13)),
		defragmenting:   r.Gauge("etcd_disk_defrag_inflight", "1 while a defragmentation runs."),
		snapshotSeconds: r.Histogram("etcd_disk_backend_snapshot_duration_seconds", "Time to write a snapshot.", metric.Doubling(0.01, 17)),
		hashSeconds:     r.Histogram("etcd_mvcc_hash_rev_duration_seconds", "Time to hash the keys at a revision.", metric.Doubling(0.01, 15)),
		compactionStep:  r.Histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", "Duration of a compaction step.", metric.Doubling(1, 13)),
		compactionTime:  r.Histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", "Duration of a compaction.", metric.Doubling(100, 14)),
		lastCompaction:  r.Gauge("etcd_debugging_mvcc_db_compaction_last", "Unix time of the last compaction; 0 if there was none since startup."),
	}
}
