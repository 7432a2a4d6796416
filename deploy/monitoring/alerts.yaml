# Alerting rules for Prometheus. The job of the members must contain "kvorum" or "etcd".
# docs/guides/monitoring.md describes how to install them, and the remedies. runbook_url names the copy that the packages install.
# findings lists the IDs with which "kvorum doctor" reports the same problem.
groups:
  - name: kvorum
    rules:
      - alert: KvorumCannotWrite
        expr: |
          sum by (job) (up{job=~".*(kvorum|etcd).*"}) <= count by (job) (up{job=~".*(kvorum|etcd).*"}) / 2
          unless max by (job) (kvorum_cluster_failure_tolerance) >= 0 # read replicas are no part of the quorum
          unless ( # a job of proxies: its targets have responded, but none as a member
            max by (job) (max_over_time(up{job=~".*(kvorum|etcd).*"}[1d])) == 1
            unless count by (job) (count_over_time(etcd_server_has_leader[1d]))
          )
          or max by (job) (etcd_server_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.job }} has no quorum or no leader
          description: Writes and linearizable reads wait. Start the members that are down. "kvorum doctor" names them.
          findings: no-quorum no-leader no-response waiting-for-member waiting-for-data addresses-changed
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumMemberDown
        expr: up{job=~".*(kvorum|etcd).*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The member {{ $labels.instance }} does not respond
          description: The others continue, but fewer of them may fail. Start it again; if its machine is lost, replace it.
          findings: member-down member-not-started member-not-swapped
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumWritesStalled
        expr: |
          min by (job) (kvorum_cluster_failure_tolerance) < 0
          or max by (job) (kvorum_server_stalled and on (job, instance) etcd_server_is_leader == 1) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.job }} has a leader, but writes do not complete
          description: Look for a hung disk, or a link that drops large packets. "kvorum doctor" names the members.
          findings: leaders-step-down
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumMemberNotWorking
        expr: |
          (max by (job, member) (kvorum_cluster_member_working) == 0)
          unless on (job) (up{job=~".*(kvorum|etcd).*"} == 0)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The cluster {{ $labels.job }} cannot rely on the member {{ $labels.member }}
          description: It is cut off, stores no new entries, or disagrees with the leader. "kvorum doctor" names the cause.
          findings: member-tls-failed member-log-stalled member-blocked member-leaderless member-catching-up member-out-of-space member-diverged behind-witness
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumSeveralLeaders
        expr: count by (job) (etcd_server_is_leader == 1) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.job }} has {{ $value }} leaders
          description: Clients may read and write different data. A member may have bootstrapped a second cluster; "kvorum doctor" names it.
          findings: several-leaders several-clusters second-cluster
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumLinkDown
        expr: |
          (etcd_network_known_peers unless on (job, instance, Remote) etcd_network_active_peers == 1)
          and on (job, instance) etcd_server_is_learner == 0
          and on (job, Remote) label_replace(etcd_server_id and on (job, instance) etcd_server_is_learner == 0, "Remote", "$1", "server_id", "(.*)")
          unless on (job, instance, Remote) label_replace(etcd_server_id, "Remote", "$1", "server_id", "(.*)") # a member knows itself
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The voter {{ $labels.instance }} is not connected to the running voter {{ $labels.Remote }}
          description: The cluster survives fewer failures. Check the network and the firewalls between their peer ports.
          findings: link-down
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumReplicaStale
        expr: kvorum_replica_staleness_seconds > 60
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The read replica {{ $labels.instance }} has not been up to date for {{ $value | humanizeDuration }}
          description: It reaches no voter. Check the network between its site and the cluster.
          findings: replica-isolated
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumNotFollowing
        expr: max by (job) (kvorum_follow_failing) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby cluster {{ $labels.job }} receives no changes
          description: A failover would lose the changes since then. "kvorum status" shows the error.
          findings: not-following
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: The cluster {{ $labels.job }} has elected {{ $value | printf "%.0f" }} leaders in 15 minutes
          description: Writes wait during elections. Look for slow disks, an overloaded machine or a bad network.
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#members-and-quorum

      - alert: KvorumWritesSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(kvorum_write_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 write latency of {{ $labels.job }} is {{ $value | humanizeDuration }}
          description: The dashboard shows whether disks, the network or the load is the reason.
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#slow-writes

      - alert: KvorumDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync
          description: Look for other programs that write to it, or give the log a faster, dedicated disk (--wal-dir).
          findings: disk-slow
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#slow-writes

      - alert: KvorumAlarm
        expr: max by (job, alarm_type) (etcd_debugging_server_alarms) > 0
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.job }} has the alarm {{ $labels.alarm_type }}
          description: With NOSPACE, the quota is reached or disks are almost full, and writes are rejected. With CORRUPT, a member holds different data and has to be replaced.
          findings: quota-reached disks-full writes-stopped member-corrupt cluster-corrupt superseded alarm
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumQuotaAlmostUsed
        expr: max by (job) (etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0)) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The cluster {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota
          description: At the quota, writes are rejected. Delete keys that are not needed, compact the history, or raise --quota-backend-bytes.
          findings: quota-almost-used prefix-fills-store
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumPrefixQuotaAlmostUsed
        expr: max by (job) (kvorum_prefix_quota_used_ratio) >= 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: In the cluster {{ $labels.job }}, a prefix uses {{ $value | humanizePercentage }} of its quota
          description: At the quota, its writes are rejected. "kvorum doctor" names the prefix, and the command that raises the quota.
          findings: prefix-quota-almost-used
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumDiskAlmostFull
        expr: kvorum_disk_free_bytes < clamp_max(kvorum_disk_size_bytes / 10, 10 * 1024^3)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B free
          description: A member with a full disk stores no writes. Delete unrelated files, or enlarge the disk.
          findings: disk-almost-full
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumInodesAlmostUsed
        expr: kvorum_disk_free_inodes < clamp_max(kvorum_disk_inodes / 10, 10000)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} has only {{ $value }} free inodes
          description: A member stops when it cannot create a file. Delete unrelated small files.
          findings: inodes-almost-used
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumConnectionsAlmostUsed
        expr: kvorum_connections / kvorum_connections_limit > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The member {{ $labels.instance }} has {{ $value | humanizePercentage }} of its connections open
          description: At the limit it rejects clients. "kvorum doctor" names the address that holds the most.
          findings: connections-almost-used
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumFilesAlmostUsed
        expr: os_fd_used / os_fd_limit > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The member {{ $labels.instance }} has {{ $value | humanizePercentage }} of its files and connections open
          description: At the limit it rejects connections. Raise its open file limit.
          findings: files-almost-used
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#space

      - alert: KvorumServiceDown
        expr: min by (job) (kvorum_services_down) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: In the cluster {{ $labels.job }}, {{ $value }} registered services have no passing instance
          description: '"kvorum services" names them, and "kvorum services NAME" shows why each instance is out.'
          findings: service-down
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#services

      - alert: KvorumMachinesFailed
        expr: min by (job) (kvorum_machines_failed) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: In the cluster {{ $labels.job }}, {{ $value }} machines have failed to apply their configuration
          description: '"kvorum machines" names them, with their errors.'
          findings: configuration-rejected
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#machines

      - alert: KvorumDeadJobs
        expr: max by (job, queue) (kvorum_queue_jobs{state="dead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The queue {{ $labels.queue }} has {{ $value }} dead jobs
          description: They are no longer delivered. "kvorum queues dead {{ $labels.queue }}" shows why they failed.
          findings: dead-jobs
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#queues

      - alert: KvorumQueueWithoutWorkers
        expr: |
          max by (job, queue) (kvorum_queue_oldest_job_seconds) > 300
          unless max by (job, queue) (max_over_time(kvorum_queue_jobs{state="claimed"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Jobs wait in the queue {{ $labels.queue }}, and no worker has claimed one for ten minutes
          description: Check that its workers run, reach the cluster, and may use the queue.
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#queues

      - alert: KvorumQueueBehind
        expr: |
          max by (job, queue) (kvorum_queue_oldest_job_seconds) > 3600
          and max by (job, queue) (max_over_time(kvorum_queue_jobs{state="claimed"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The oldest waiting job of the queue {{ $labels.queue }} was added {{ $value | humanizeDuration }} ago
          description: The workers are too few, too slow or stuck. "kvorum queues show {{ $labels.queue }}" shows their jobs.
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#queues

      - alert: KvorumCertificateExpires
        expr: kvorum_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: It may be a CA certificate; "kvorum doctor" names the file. Members reload it without a restart.
          findings: certificate-expires certificate-expired
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#certificates-and-backups

      - alert: KvorumClientCertificateExpires
        expr: min by (job, user) (kvorum_client_certificate_expiry_timestamp_seconds) - time() < 21 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The client certificate of {{ or $labels.user "a user" }} expires in {{ $value | humanizeDuration }}
          description: The client cannot reconnect after that. "kvorum cert list" shows its user and address.
          findings: client-certificate-expires client-certificate-expired
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#certificates-and-backups

      - alert: KvorumMemberAtRisk
        expr: kvorum_server_risks > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The member {{ $labels.instance }} would fail after a restart or as the leader
          description: Do not restart it yet. "kvorum doctor" and its log name the certificate, address or setting, and the remedy.
          findings: certificate-unusable certificate-rejected configuration-invalid configuration-harmful configuration-misspelt address-lost address-public address-temporary member-quota-low backups-at-risk
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#risks-of-a-restart

      - alert: KvorumBackupsFailing
        expr: |
          sum by (job) (increase(kvorum_backup_failures_total[3m])) > 0
          or time() - max by (job) (kvorum_backup_changes_timestamp_seconds > 0) # a destination that hangs
            > 180 + max by (job) (kvorum_backup_changes_interval_seconds or 0 * kvorum_backup_changes_timestamp_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The cluster {{ $labels.job }} has failed to save backups or changes for ten minutes
          description: A restore would lose the changes since then. "kvorum doctor" shows the error.
          findings: backup-failed backup-fork
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#certificates-and-backups

      - alert: KvorumNoRecentBackup
        expr: time() - max by (job) (kvorum_backup_newest_timestamp_seconds) > 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The cluster {{ $labels.job }} has made no backup for a day
          description: The log of the leader contains the reason. "kvorum backup now" retries immediately.
          findings: backup-overdue
          runbook_url: file:///usr/share/doc/kvorum/docs/guides/monitoring.md#certificates-and-backups
