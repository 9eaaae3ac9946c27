# Alert rules for Prometheus. The job's name must begin with zookeeper. docs/reference/metrics.md describes the metrics.
# Servers belong to one ensemble if they agree in the labels job, cluster, namespace and ensemble. Only job is required.
# Each runbook_url is relative to the repository, or to /usr/share/doc/zkfast. For clickable links, prefix the URL of your copy.
groups:
  - name: zookeeper
    rules:
      - alert: ZooKeeperServerDown
        expr: up{job=~"zookeeper.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          runbook_url: "docs/runbooks.md#a-server-is-down"
          description: "An ensemble serves as long as more than half of its voters run."

      - alert: ZooKeeperNoLeader
        # The leader itself may not be scraped, but a server follows or observes only while it has a leader.
        # Apache has no server_info. It has quorum_size only while it leads, follows or observes, and its
        # standalone server enters no election.
        expr: >-
          count by (job, cluster, namespace, ensemble)
            (server_info{job=~"zookeeper.*"} or looking_count{job=~"zookeeper.*"})
          unless on (job, cluster, namespace, ensemble) (
            server_info{job=~"zookeeper.*", server_state=~"leader|follower|observer|standalone"}
            or (quorum_size{job=~"zookeeper.*"} or (looking_count{job=~"zookeeper.*"} == 0 and znode_count{job=~"zookeeper.*"}))
              unless on (job, cluster, namespace, ensemble, instance) server_info{job=~"zookeeper.*"}
          )
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No scraped server of the ensemble has a leader: these servers accept no writes"
          runbook_url: "docs/runbooks.md#there-is-no-leader"

      - alert: ZooKeeperFrequentLeaderChanges
        # A rolling restart of three servers changes the leader up to three times.
        expr: round(increase(leader_changes{job=~"zookeeper.*"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} new leaders in 15 minutes: check the disks, the network and the CPUs"
          runbook_url: "docs/runbooks.md#the-leader-changes-often"

      - alert: ZooKeeperFollowerMissing
        expr: synced_followers{job=~"zookeeper.*"} < quorum_size{job=~"zookeeper.*"} - 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value }} followers are in sync with the leader {{ $labels.instance }}"
          runbook_url: "docs/runbooks.md#a-follower-is-missing-or-behind"

      - alert: ZooKeeperFollowerBehind
        expr: learner_transactions_behind{job=~"zookeeper.*"} > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.key }} is {{ $value }} transactions behind the leader {{ $labels.instance }}"
          runbook_url: "docs/runbooks.md#a-follower-is-missing-or-behind"

      - alert: ZooKeeperMemberCannotLead
        # Several servers may report the same member and cause. They probe its quorum port once a minute.
        expr: >-
          label_replace(label_replace(
            max by (job, cluster, namespace, ensemble, key) (cannot_lead{job=~"zookeeper.*", key!~".*_memory_.*"}) == 1,
            "member", "$1", "key", "([^_]+)_.*"), "cause", "$1", "key", "[^_]+_(.*)")
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.member }} could not lead if it were elected, because of {{ $labels.cause }}: zkfast status --cluster has the details"
          runbook_url: "docs/runbooks.md#a-member-could-not-lead"

      - alert: ZooKeeperDiskSpaceLow
        # Less than a tenth, and less than 10 GiB.
        expr: disk_free_bytes{job=~"zookeeper.*"} < clamp_max(disk_total_bytes{job=~"zookeeper.*"} / 10, 10 * 2^30)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.key }} directory of {{ $labels.instance }} has {{ $value | humanize1024 }}B of free space left"
          runbook_url: "docs/runbooks.md#the-disk-is-full-or-nearly-full"

      - alert: ZooKeeperDiskFull
        expr: log_space_low{job=~"zookeeper.*"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, or its files were deleted: writes are refused"
          runbook_url: "docs/runbooks.md#the-disk-is-full-or-nearly-full"

      - alert: ZooKeeperMemoryNearLimit
        expr: memory_tree_bytes{job=~"zookeeper.*"} > 0.8 * (memory_tree_limit_bytes{job=~"zookeeper.*"} > 0) or memory_used_bytes{job=~"zookeeper.*"} > 0.75 * (memory_limit_bytes{job=~"zookeeper.*"} > 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its memory limit: delete znodes or raise the limit, before writes are refused"
          runbook_url: "docs/runbooks.md#memory-is-near-or-at-the-limit"

      - alert: ZooKeeperMemoryFull
        expr: memory_low{job=~"zookeeper.*"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has reached a memory limit: writes that grow the tree are refused"
          runbook_url: "docs/runbooks.md#memory-is-near-or-at-the-limit"

      - alert: ZooKeeperMemberOutOfMemory
        expr: label_replace(cannot_lead{job=~"zookeeper.*", key=~".*_memory_.*"} == 1, "cause", "$1", "key", ".*_memory_(.*)")
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has left the ensemble for lack of memory (cause: {{ $labels.cause }}), and returns by itself when it can"
          runbook_url: "docs/runbooks.md#a-member-has-left-for-lack-of-memory"

      - alert: ZooKeeperSlowDisk
        expr: increase(fsync_threshold_exceed_count{job=~"zookeeper.*"}[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "More than 3 log flushes on {{ $labels.instance }} exceeded fsync.warningthresholdms in 10 minutes"
          runbook_url: "docs/runbooks.md#the-disk-is-slow"

      - alert: ZooKeeperSlowRequests
        expr: rate(request_threshold_exceed_count{job=~"zookeeper.*"}[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has slow requests: its log shows the time of each stage"
          runbook_url: "docs/runbooks.md#requests-are-slow"

      - alert: ZooKeeperSessionsExpire
        # A client that exits without closing its session counts too. Raise the number if that is usual.
        expr: round(increase(stale_sessions_expired{job=~"zookeeper.*"}[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has expired {{ $value }} sessions in 10 minutes: the members' logs name the clients"
          runbook_url: "docs/runbooks.md#sessions-expire"

      - alert: ZooKeeperQuotaNearLimit
        # Every server reports the same quotas. A quota without a limit of one kind reports -1.
        expr: >-
          max by (job, cluster, namespace, ensemble, key) (
            quota_count_usage_per_namespace{job=~"zookeeper.*"} / (quota_count_limit_per_namespace{job=~"zookeeper.*"} > 0) > 0.8
            or quota_bytes_usage_per_namespace{job=~"zookeeper.*"} / (quota_bytes_limit_per_namespace{job=~"zookeeper.*"} > 0) > 0.8
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "/{{ $labels.key }} uses {{ $value | humanizePercentage }} of its quota"
          runbook_url: "docs/runbooks.md#a-tenant-is-near-its-quota"

      - alert: ZooKeeperSnapshotsFail
        expr: increase(snapshot_error_count{job=~"zookeeper.*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots: its transaction log keeps growing"
          runbook_url: "docs/runbooks.md#snapshots-fail"

      - alert: ZooKeeperDataDiffer
        # The second part is for Apache's servers, which do not have data_differs.
        expr: data_differs{job=~"zookeeper.*"} > 0 or (digest_mismatches_count{job=~"zookeeper.*"} > 0 unless data_differs{job=~"zookeeper.*"})
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from that of another server"
          runbook_url: "docs/runbooks.md#data-differs"

      - alert: ZooKeeperDataRepaired
        expr: increase(data_repairs{job=~"zookeeper.*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had wrong data and has repaired it: find the cause in its log"
          runbook_url: "docs/runbooks.md#data-was-repaired"

      - alert: ZooKeeperFewFilesLeft
        # The server keeps 128 files for itself, and refuses clients before they are needed.
        expr: open_file_descriptor_count{job=~"zookeeper.*"} > 0.9 * (max_file_descriptor_count{job=~"zookeeper.*"} - 128)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse connections: raise its limit on open files"
          runbook_url: "docs/runbooks.md#the-server-runs-out-of-files-or-threads"

      - alert: ZooKeeperCertificateExpires
        # Lower the number for certificates that last only days and are renewed automatically.
        expr: certificate_expiry_days{job=~"zookeeper.*"} < 14
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.key }} of {{ $labels.instance }} expires within two weeks: renew it, or new connections will fail"
          runbook_url: "docs/runbooks.md#a-certificate-expires"

      - alert: ZooKeeperZnodeNearLimit
        expr: largest_znode_bytes{job=~"zookeeper.*"} > 0.8 * jute_maxbuffer_bytes{job=~"zookeeper.*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data of a znode is close to jute.maxbuffer: the log of {{ $labels.instance }} has its path"
          runbook_url: "docs/runbooks.md#a-znode-is-close-to-a-limit"

      - alert: ZooKeeperChildListNearLimit
        expr: largest_child_list_bytes{job=~"zookeeper.*"} > 0.8 * jute_maxbuffer_bytes{job=~"zookeeper.*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A list of children is close to jute.maxbuffer: the log of {{ $labels.instance }} has its path"
          runbook_url: "docs/runbooks.md#a-znode-is-close-to-a-limit"

      - alert: ZooKeeperSequenceNearOverflow
        expr: highest_sequence_number{job=~"zookeeper.*"} > 0.8 * 2^31
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A sequence counter is close to overflow: the log of {{ $labels.instance }} has its path"
          runbook_url: "docs/runbooks.md#a-znode-is-close-to-a-limit"

      - alert: ZooKeeperBackupOld
        # For daily backups. A restart resets the metric to 0, so the rule looks back.
        # It skips ensembles that were removed, relabeled or rolled back to Apache.
        expr: time() - max by (job, cluster, namespace, ensemble) (max_over_time(last_backup_timestamp_seconds{job=~"zookeeper.*"}[15d]) != 0) > 26 * 3600 and on (job, cluster, namespace, ensemble) server_info{job=~"zookeeper.*"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup is {{ $value | humanizeDuration }} old"
          runbook_url: "docs/runbooks.md#the-last-backup-is-old"
