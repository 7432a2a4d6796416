# Unit tests of the alerts: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster causes no alert
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="m1"}', values: "1x300"}
      - {series: 'up{job="kvorum", instance="m2"}', values: "1x300"}
      - {series: 'up{job="kvorum", instance="m3"}', values: "1x300"}
      - {series: 'etcd_server_has_leader{job="kvorum", instance="m1"}', values: "1x300"}
      - {series: 'etcd_server_leader_changes_seen_total{job="kvorum", instance="m1"}', values: "1x100 2x199"}
      - {series: 'kvorum_write_duration_seconds_bucket{job="kvorum", instance="m1", le="0.1"}', values: "0+100x300"}
      - {series: 'kvorum_write_duration_seconds_bucket{job="kvorum", instance="m1", le="+Inf"}', values: "0+100x300"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum", instance="m1", le="0.004"}', values: "0+100x300"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum", instance="m1", le="+Inf"}', values: "0+100x300"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="kvorum", instance="m1"}', values: "79x300"}
      - {series: 'etcd_server_quota_backend_bytes{job="kvorum", instance="m1"}', values: "100x300"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="kvorum", instance="unlimited"}', values: "79x300"}
      - {series: 'etcd_server_quota_backend_bytes{job="kvorum", instance="unlimited"}', values: "0x300"}
      - {series: 'kvorum_disk_free_bytes{job="kvorum", instance="m1"}', values: "11000000000x300"}
      - {series: 'kvorum_disk_size_bytes{job="kvorum", instance="m1"}', values: "9000000000000x300"}
      - {series: 'os_fd_used{job="kvorum", instance="m1"}', values: "80x300"}
      - {series: 'os_fd_limit{job="kvorum", instance="m1"}', values: "100x300"}
      - {series: 'kvorum_certificate_expiry_timestamp_seconds{job="kvorum", instance="m1"}', values: "2000000x300"}
      - {series: 'kvorum_backup_newest_timestamp_seconds{job="kvorum", instance="m1"}', values: "0x300"}
      - {series: 'kvorum_backup_newest_timestamp_seconds{job="kvorum", instance="m2"}', values: "1x300"}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 4h, exp_samples: []}

  - name: one member of three is down
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="m2"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="m3"}', values: "1x4 0x15"}
      - {series: 'etcd_server_has_leader{job="kvorum", instance="m1"}', values: "1x20"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples: [{labels: 'ALERTS{alertname="KvorumMemberDown", alertstate="firing", instance="m3", job="kvorum", severity="warning"}', value: 1}]

  - name: read replicas that are down do not cost the quorum
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="r1"}', values: "0x20"}
      - {series: 'kvorum_cluster_failure_tolerance{job="kvorum", instance="m1"}', values: "0x20"}
    alert_rule_test:
      - {alertname: KvorumCannotWrite, eval_time: 10m, exp_alerts: []}

  - name: proxies have no quorum
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum-proxy", instance="p1"}', values: "1x9 0x20"}
      - {series: 'up{job="kvorum-proxy", instance="p2"}', values: "0x30"}
    alert_rule_test:
      - {alertname: KvorumCannotWrite, eval_time: 5m, exp_alerts: []}
      - {alertname: KvorumCannotWrite, eval_time: 25m, exp_alerts: []}

  - name: two members of three are down
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'up{job="kvorum", instance="m2"}', values: "0x20"}
      - {series: 'up{job="kvorum", instance="m3"}', values: "0x20"}
    alert_rule_test:
      - alertname: KvorumCannotWrite
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: kvorum, severity: critical}
            exp_annotations:
              summary: The cluster kvorum has no quorum or no leader
              description: Writes and linearizable reads wait. Start the members that are down. "kvorum doctor" names them.
              findings: no-quorum no-leader no-response waiting-for-member waiting-for-data addresses-changed
              runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

  - name: all members run without a leader, and have elected many
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: "1x20"}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m1"}', values: "0x20"}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="m1"}', values: "0+1x20"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{alertname="KvorumCannotWrite"}', value: 1}, {labels: '{alertname="KvorumLeaderChanges"}', value: 1}]

  - name: everything is slow or full, and nothing is renewed
    interval: 1m
    input_series:
      - {series: 'kvorum_write_duration_seconds_bucket{job="kvorum", instance="m1", le="1"}', values: "0+98x3000"}
      - {series: 'kvorum_write_duration_seconds_bucket{job="kvorum", instance="m1", le="2"}', values: "0+100x3000"}
      - {series: 'kvorum_write_duration_seconds_bucket{job="kvorum", instance="m1", le="+Inf"}', values: "0+100x3000"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum", instance="m1", le="0.256"}', values: "0+0x3000"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum", instance="m1", le="0.512"}', values: "0+100x3000"}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum", instance="m1", le="+Inf"}', values: "0+100x3000"}
      - {series: 'etcd_debugging_server_alarms{job="kvorum", instance="m1", server_id="1", alarm_type="NOSPACE"}', values: "1x3000"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="kvorum", instance="m1"}', values: "81x3000"}
      - {series: 'etcd_server_quota_backend_bytes{job="kvorum", instance="m1"}', values: "100x3000"}
      - {series: 'kvorum_disk_free_bytes{job="kvorum", instance="m1"}', values: "9x3000"}
      - {series: 'kvorum_disk_size_bytes{job="kvorum", instance="m1"}', values: "100x3000"}
      - {series: 'kvorum_services_down{job="kvorum", instance="m1"}', values: "1x3000"}
      - {series: 'kvorum_machines_failed{job="kvorum", instance="m1"}', values: "1x3000"}
      - {series: 'os_fd_used{job="kvorum", instance="m1"}', values: "81x3000"}
      - {series: 'os_fd_limit{job="kvorum", instance="m1"}', values: "100x3000"}
      - {series: 'kvorum_certificate_expiry_timestamp_seconds{job="kvorum", instance="m1"}', values: "1800000x3000"}
      - {series: 'kvorum_client_certificate_expiry_timestamp_seconds{job="kvorum", instance="m1", user="shop"}', values: "1800000x3000"}
      - {series: 'kvorum_backup_newest_timestamp_seconds{job="kvorum", instance="m1"}', values: "0x3000"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 26h
        exp_samples:
          - {labels: '{alertname="KvorumWritesSlow"}', value: 1}
          - {labels: '{alertname="KvorumDiskSlow"}', value: 1}
          - {labels: '{alertname="KvorumAlarm"}', value: 1}
          - {labels: '{alertname="KvorumQuotaAlmostUsed"}', value: 1}
          - {labels: '{alertname="KvorumDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="KvorumServiceDown"}', value: 1}
          - {labels: '{alertname="KvorumMachinesFailed"}', value: 1}
          - {labels: '{alertname="KvorumFilesAlmostUsed"}', value: 1}
          - {labels: '{alertname="KvorumCertificateExpires"}', value: 1}
          - {labels: '{alertname="KvorumClientCertificateExpires"}', value: 1}
          - {labels: '{alertname="KvorumNoRecentBackup"}', value: 1}

  - name: members respond but do not work, and inodes and connections run out
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="m1"}', values: "1x60"}
      - {series: 'etcd_server_is_leader{job="kvorum", instance="m1"}', values: "1x60"}
      - {series: 'kvorum_server_stalled{job="kvorum", instance="m1"}', values: "0x20 1x40"}
      - {series: 'kvorum_server_stalled{job="kvorum", instance="m2"}', values: "1x60"}
      - {series: 'kvorum_cluster_failure_tolerance{job="kvorum", instance="m1"}', values: "0x60"}
      - {series: 'kvorum_cluster_member_working{job="kvorum", instance="m1", member="m2"}', values: "1x20 0x40"}
      - {series: 'kvorum_disk_inodes{job="kvorum", instance="m1"}', values: "1000000x60"}
      - {series: 'kvorum_disk_free_inodes{job="kvorum", instance="m1"}', values: "10000x20 9999x40"}
      - {series: 'kvorum_disk_inodes{job="kvorum", instance="btrfs"}', values: "0x60"}
      - {series: 'kvorum_disk_free_inodes{job="kvorum", instance="btrfs"}', values: "0x60"}
      - {series: 'kvorum_connections{job="kvorum", instance="m1"}', values: "80x20 81x40"}
      - {series: 'kvorum_connections_limit{job="kvorum", instance="m1"}', values: "100x60"}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 19m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="KvorumWritesStalled"}', value: 1}
          - {labels: '{alertname="KvorumMemberNotWorking"}', value: 1}
          - {labels: '{alertname="KvorumInodesAlmostUsed"}', value: 1}
          - {labels: '{alertname="KvorumConnectionsAlmostUsed"}', value: 1}

  - name: backups fail from minute 5, and alert within 15 minutes
    interval: 1m
    input_series:
      - {series: 'kvorum_backup_failures_total{job="kvorum", instance="m1"}', values: "0x4 1+1x30"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 16m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumBackupsFailing", severity="warning"}', value: 1}]

  - name: backups fail for five minutes
    interval: 1m
    input_series:
      - {series: 'kvorum_backup_failures_total{job="kvorum", instance="m1"}', values: "0x4 1+1x4 5x30"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 16m, exp_samples: []}

  - name: the backup destination hangs from minute 5
    interval: 1m
    input_series:
      - {series: 'kvorum_backup_changes_timestamp_seconds{job="kvorum", instance="m1"}', values: "0+60x5 300x30"}
      - {series: 'kvorum_backup_changes_timestamp_seconds{job="kvorum", instance="m2"}', values: "0x40"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumBackupsFailing", severity="warning"}', value: 1}]

  - name: changes are saved every 15 minutes, until minute 15
    interval: 1m
    input_series:
      - {series: 'kvorum_backup_changes_timestamp_seconds{job="kvorum", instance="m1"}', values: "1x14 900x40"}
      - {series: 'kvorum_backup_changes_interval_seconds{job="kvorum", instance="m1"}', values: "900x55"}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 14m, exp_samples: []}
      - {expr: 'ALERTS', eval_time: 30m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 45m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumBackupsFailing", severity="warning"}', value: 1}]

  - name: a prefix nears its quota
    interval: 1m
    input_series:
      - {series: 'kvorum_prefix_quota_used_ratio{job="kvorum", instance="m1"}', values: "0.89x9 0.91x10"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 12m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumPrefixQuotaAlmostUsed", severity="warning"}', value: 1}]

  - name: two members lead
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_leader{job="kvorum", instance="m1"}', values: "1x20"}
      - {series: 'etcd_server_is_leader{job="kvorum", instance="m2"}', values: "0x4 1x15"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 7m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumSeveralLeaders", severity="critical"}', value: 1}]

  - name: a link between voters fails; those to itself, to a learner and to a stopped member do not count
    interval: 1m
    input_series:
      - {series: 'etcd_network_known_peers{job="kvorum", instance="m1", Remote="a"}', values: "1x20"}
      - {series: 'etcd_server_id{job="kvorum", instance="m1", server_id="a"}', values: "1x20"}
      - {series: 'etcd_network_known_peers{job="kvorum", instance="m1", Remote="b"}', values: "1x20"}
      - {series: 'etcd_network_known_peers{job="kvorum", instance="m1", Remote="c"}', values: "1x20"}
      - {series: 'etcd_network_known_peers{job="kvorum", instance="m1", Remote="d"}', values: "1x20"}
      - {series: 'etcd_network_active_peers{job="kvorum", instance="m1", Remote="b"}', values: "1x4 0x15"}
      - {series: 'etcd_server_is_learner{job="kvorum", instance="m1"}', values: "0x20"}
      - {series: 'etcd_server_is_learner{job="kvorum", instance="m2"}', values: "0x20"}
      - {series: 'etcd_server_is_learner{job="kvorum", instance="m3"}', values: "1x20"}
      - {series: 'etcd_server_id{job="kvorum", instance="m2", server_id="b"}', values: "1x20"}
      - {series: 'etcd_server_id{job="kvorum", instance="m3", server_id="c"}', values: "1x20"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumLinkDown", instance="m1", Remote="b", severity="warning"}', value: 1}]

  - name: a read replica is cut off
    interval: 1m
    input_series:
      - {series: 'kvorum_replica_staleness_seconds{job="kvorum", instance="m1"}', values: "0+60x20"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumReplicaStale", instance="m1", severity="warning"}', value: 1}]

  - name: a standby cluster stops following
    interval: 1m
    input_series:
      - {series: 'kvorum_follow_failing{job="kvorum", instance="m1"}', values: "0x4 1x15"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumNotFollowing", severity="warning"}', value: 1}]

  - name: a member would not survive a restart, and another one is corrected in time
    interval: 1m
    input_series:
      - {series: 'kvorum_server_risks{job="kvorum", instance="m1"}', values: "0x4 1x15"}
      - {series: 'kvorum_server_risks{job="kvorum", instance="m2"}', values: "0x4 1x5 0x9"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumMemberAtRisk", instance="m1", severity="warning"}', value: 1}]

  - name: a client certificate expires, and the metric does not name its user
    interval: 1m
    input_series:
      - {series: 'kvorum_client_certificate_expiry_timestamp_seconds{job="kvorum", instance="m1"}', values: "87000x15"}
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumClientCertificateExpires
        exp_alerts:
          - exp_labels: {job: kvorum, severity: warning}
            exp_annotations:
              summary: The client certificate of a user expires in 1d 0h 0m 0s
              description: The client cannot reconnect after that. "kvorum cert list" shows its user and address.
              findings: client-certificate-expires client-certificate-expired
              runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#certificates-and-backups

  - name: one queue has dead jobs, one no workers, one too few, and one takes a job that was delayed for a day
    interval: 1m
    input_series:
      - {series: 'kvorum_queue_jobs{job="kvorum", instance="m1", queue="failing", state="dead"}', values: "2x20"}
      - {series: 'kvorum_queue_oldest_job_seconds{job="kvorum", instance="m1", queue="forgotten"}', values: "0+60x20"}
      - {series: 'kvorum_queue_jobs{job="kvorum", instance="m1", queue="forgotten", state="claimed"}', values: "0x20"}
      - {series: 'kvorum_queue_oldest_job_seconds{job="kvorum", instance="m1", queue="slow"}', values: "4000+10x20"}
      - {series: 'kvorum_queue_jobs{job="kvorum", instance="m1", queue="slow", state="claimed"}', values: "4x20"}
      - {series: 'kvorum_queue_oldest_job_seconds{job="kvorum", instance="m1", queue="reminders"}', values: "0x10 86400 0x8"}
      - {series: 'kvorum_queue_jobs{job="kvorum", instance="m1", queue="reminders", state="claimed"}', values: "0x20"}
      - {series: 'kvorum_queue_jobs{job="kvorum", instance="m1", queue="reminders", state="dead"}', values: "0x20"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 16m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumDeadJobs", queue="failing", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumQueueWithoutWorkers", queue="forgotten", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing", job="kvorum", alertname="KvorumQueueBehind", queue="slow", severity="warning"}', value: 1}
