package server

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// moving are the metrics that the traffic of TestMetrics changes.
const moving = `
etcd_cluster_version etcd_server_version etcd_server_go_version etcd_server_id etcd_server_feature_enabled kvorum_build_info
etcd_server_quota_backend_bytes os_fd_limit os_fd_used kvorum_disk_size_bytes kvorum_disk_free_bytes

etcd_server_has_leader etcd_server_is_leader etcd_server_leader_changes_seen_total
etcd_server_proposals_applied_total etcd_server_proposals_committed_total kvorum_entry_commands
etcd_server_learner_promote_successes

etcd_disk_wal_fsync_duration_seconds etcd_disk_wal_write_bytes_total etcd_disk_wal_write_duration_seconds
etcd_disk_backend_commit_duration_seconds etcd_disk_backend_defrag_duration_seconds etcd_disk_backend_snapshot_duration_seconds

etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes etcd_mvcc_hash_rev_duration_seconds
etcd_mvcc_put_total etcd_mvcc_delete_total etcd_mvcc_txn_total etcd_mvcc_range_total
etcd_debugging_mvcc_keys_total etcd_debugging_mvcc_current_revision etcd_debugging_mvcc_compact_revision
etcd_debugging_mvcc_total_put_size_in_bytes etcd_debugging_mvcc_db_compaction_keys_total etcd_debugging_mvcc_db_compaction_last
etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds etcd_debugging_mvcc_db_compaction_total_duration_milliseconds
etcd_debugging_auth_revision etcd_debugging_server_alarms

etcd_debugging_mvcc_events_total etcd_debugging_mvcc_watcher_total etcd_debugging_mvcc_watch_stream_total
etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds
etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds
etcd_debugging_server_watch_send_loop_control_stream_duration_seconds
etcd_debugging_server_watch_send_loop_progress_duration_seconds

etcd_debugging_lease_granted_total etcd_debugging_lease_revoked_total etcd_debugging_lease_renewed_total
etcd_debugging_server_lease_expired_total etcd_debugging_lease_ttl_total

etcd_server_request_duration_seconds etcd_server_range_duration_seconds etcd_server_apply_duration_seconds etcd_server_slow_apply_total
etcd_server_client_requests_total grpc_server_started_total grpc_server_handled_total grpc_server_msg_received_total grpc_server_msg_sent_total
grpc_server_handling_seconds
etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total
kvorum_value_cache_hits_total kvorum_value_cache_misses_total kvorum_block_cache_hits_total kvorum_block_cache_misses_total
kvorum_history_cache_misses_total kvorum_idempotency_key_lifetime_seconds
kvorum_connections_limit kvorum_cluster_member_working
kvorum_connections kvorum_client_connections kvorum_write_duration_seconds kvorum_write_stage_seconds kvorum_web_pages_refused_total kvorum_audit_records_total
kvorum_backup_newest_timestamp_seconds kvorum_backup_changes_timestamp_seconds kvorum_backup_changes_interval_seconds
etcd_server_health_success etcd_server_healthcheck etcd_server_healthchecks_total

etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total etcd_network_peer_round_trip_time_seconds
etcd_network_active_peers etcd_network_known_peers
etcd_network_snapshot_send_success etcd_network_snapshot_send_total_duration_seconds
etcd_network_snapshot_receive_success etcd_network_snapshot_receive_total_duration_seconds
`

// still are the metrics that it need not change, each with the reason.
var still = map[string]string{
	"kvorum_server_risks":                                "the members are set up correctly",
	"etcd_server_is_learner":                             "it is 1 only until the member that joins is promoted",
	"kvorum_history_cache_hits_total":                    "the indexes of older revisions may already have expired",
	"kvorum_lease_expiries_postponed_total":              "the leader is neither slow nor suspended",
	"kvorum_server_stalled":                              "both members make progress",
	"kvorum_cluster_failure_tolerance":                   "two members survive no failure",
	"kvorum_disk_inodes":                                 "some file systems have no fixed number",
	"kvorum_disk_free_inodes":                            "some file systems have no fixed number",
	"kvorum_service_instances":                           "there are no services",
	"kvorum_prefix_quota_used_ratio":                     "there are no quotas of prefixes",
	"kvorum_machines_failed":                             "there are no machines",
	"kvorum_services_down":                               "there are no services",
	"kvorum_services_stale_seconds":                      "there are no services",
	"kvorum_server_is_replica":                           "both members vote",
	"kvorum_replica_staleness_seconds":                   "both members vote",
	"kvorum_server_is_witness":                           "both members have data",
	"etcd_server_proposals_pending":                      "nothing is pending at the end",
	"etcd_server_proposals_failed_total":                 "a proposal fails only without a quorum",
	"etcd_server_slow_read_indexes_total":                "a read is slow only without a quorum",
	"etcd_server_read_indexes_failed_total":              "a read fails only without a quorum",
	"etcd_server_heartbeat_send_failures_total":          "heartbeats are late only on a busy machine",
	"etcd_server_snapshot_apply_in_progress_total":       "it is 1 only while a snapshot is restored",
	"kvorum_peer_messages_dropped_total":                 "correct members do not send such messages",
	"etcd_disk_defrag_inflight":                          "it is 1 only during a defragmentation",
	"etcd_debugging_mvcc_pending_events_total":           "all events were sent",
	"kvorum_lock_holders":                                "there are no locks",
	"kvorum_lock_waiters":                                "there are no locks",
	"kvorum_queue_jobs":                                  "there are no queues",
	"kvorum_queue_oldest_job_seconds":                    "there are no queues",
	"etcd_debugging_mvcc_slow_watcher_total":             "all watchers are synced",
	"kvorum_limited_requests_total":                      "no request is beyond a limit",
	"kvorum_log_dropped_lines_total":                     "the log can be written",
	"kvorum_large_reads":                                 "there is no large read",
	"kvorum_audit_lost_records_total":                    "the file can be written",
	"kvorum_backup_failures_total":                       "the directory can be written",
	"kvorum_trace_spans_total":                           "there is no collector",
	"kvorum_trace_spans_dropped_total":                   "there is no collector",
	"kvorum_connections_refused_total":                   "there are few connections",
	"kvorum_client_held_bytes":                           "no request waits at the end",
	"kvorum_client_refused_total":                        "no client goes beyond a limit",
	"kvorum_http_slow_bodies_total":                      "no client is slow",
	"kvorum_autopilot_actions_total":                     "no member is lost and there is space",
	"kvorum_client_certificate_expiry_timestamp_seconds": "there is no TLS",
	"kvorum_certificate_expiry_timestamp_seconds":        "there is no TLS",
	"kvorum_follow_lag_revisions":                        "the cluster follows no other one",
	"kvorum_follow_lag_seconds":                          "the cluster follows no other one",
	"kvorum_follow_failing":                              "the cluster follows no other one",
	"etcd_server_health_failures":                        "the member is healthy",
	"etcd_network_disconnected_peers_total":              "both members run until the end",
	"etcd_network_peer_sent_failures_total":              "both members run until the end",
	"etcd_network_peer_received_failures_total":          "both members run until the end",
	"etcd_network_snapshot_send_failures":                "the snapshot arrives",
	"etcd_network_snapshot_send_inflights_total":         "it is 1 only while a snapshot is sent",
	"etcd_network_snapshot_receive_failures":             "the snapshot arrives",
	"etcd_network_snapshot_receive_inflights_total":      "it is 1 only while a snapshot is received",
}

// TestMetrics sends requests of all kinds to a member, lets another one join, and
// then expects each metric to have changed on one of them, or to be known not to.
func TestMetrics(t *testing.T) {
	t.Parallel()
	clients, peers := port.Free(t), port.Free(t)
	first := startMember(t, clients, peers, "--initial-cluster=default=http://"+peers)
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{clients}})
	must(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	watch := c.Watch(ctx, "a", clientv3.WithCreatedNotify())
	<-watch
	for range 20 {
		_, err = c.Put(ctx, "a", "1")
		must(t, err)
	}
	if n := first.Value("etcd_disk_backend_commit_duration_seconds"); n < 20 {
		t.Errorf("%v of 20 puts were committed to the table", n)
	}
	<-watch
	must(t, c.RequestProgress(ctx))
	_, err = c.Get(ctx, "a")
	must(t, err)
	_, err = c.Txn(ctx).Then(clientv3.OpPut("b", "1")).Commit()
	must(t, err)
	_, err = c.Delete(ctx, "b")
	must(t, err)
	_, err = c.Grant(ctx, 1) // expires
	must(t, err)
	revoked, err := c.Grant(ctx, 60)
	must(t, err)
	_, err = c.KeepAliveOnce(ctx, revoked.ID)
	must(t, err)
	_, err = c.Revoke(ctx, revoked.ID)
	must(t, err)
	_, err = c.HashKV(ctx, clients, 0)
	must(t, err)
	_, err = c.Compact(ctx, 10, clientv3.WithCompactPhysical())
	must(t, err)
	_, err = c.Defragment(ctx, clients)
	must(t, err)
	for _, path := range []string{"/health", "/readyz"} {
		request(t, clients, path, "")
	}
	request(t, clients, "/v3/kv/range", "http://page.example")

	// The second member starts from a snapshot, so it has no older revisions in its caches.
	secondClients := port.Free(t)
	second := startMember(t, secondClients, port.Free(t), "--name=second", "--join="+peers)
	for _, endpoint := range []string{clients, secondClients} {
		reader, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
		must(t, err)
		defer reader.Close()
		_, err = reader.Get(ctx, "a", clientv3.WithPrefix(), clientv3.WithRev(15), clientv3.WithSerializable())
		must(t, err)
	}
	_, err = pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: revoked.MemberId})
	must(t, err)

	// Some metrics change a little after the response.
	names := strings.Fields(moving)
	for _, name := range names {
		for first.Value(name) == 0 && second.Value(name) == 0 {
			if ctx.Err() != nil {
				t.Errorf("%s has not changed", name)
				break
			}
			<-time.After(time.Millisecond)
		}
	}
	exported := request(t, clients, "/metrics", "")
	for _, s := range first.Series() {
		unused := strings.HasPrefix(s.Help, "Always ")
		if _, known := still[s.Name]; !known && !unused && !slices.Contains(names, s.Name) {
			t.Errorf("%s is new: add it to moving, or to still with the reason", s.Name)
		}
		if first.Value(s.Name) != 0 && !strings.Contains(exported, "# TYPE "+s.Name+" ") {
			t.Errorf("/metrics does not show %s", s.Name)
		}
	}
}

// startMember runs a server until the test ends, and returns its metrics once it
// serves clients.
func startMember(t *testing.T, clients, peers string, flags ...string) *metric.Registry {
	t.Helper()
	s, _, err := config.Parse(append([]string{
		"--data-dir=" + t.TempDir(), "--listen-client-urls=http://" + clients, "--advertise-client-urls=http://" + clients,
		"--listen-peer-urls=http://" + peers, "--initial-advertise-peer-urls=http://" + peers,
		"--metrics=extensive", "--audit-log=all", "--backup-to=" + t.TempDir(), "--snapshot-count=5", "--snapshot-catchup-entries=1", "--warning-apply-duration=0", "--corrupt-check-time=100ms",
	}, flags...), nil, "kvorum")
	must(t, err)
	r := new(metric.Registry)
	ctx, cancel := context.WithCancel(context.Background())
	ready, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- Run(ctx, Options{Settings: s, Metrics: r, Ready: func() { close(ready) }}) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	select {
	case <-ready:
	case err := <-ended:
		ended <- err
		t.Fatal("the server has stopped")
	}
	return r
}

func request(t *testing.T, address, path, origin string) string {
	t.Helper()
	q, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+path, nil)
	must(t, err)
	if origin != "" {
		q.Header.Set("Origin", origin)
	}
	response, err := http.DefaultClient.Do(q)
	must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(t, err)
	return string(body)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
