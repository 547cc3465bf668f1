# Alert rules for the metrics that each node serves at /metrics. All but NodedbCommitsSlow also work with
# queries.yaml. docs/monitoring.md, "Alerts", gives the remedies. $labels.instance is the scraped node.
groups:
  - name: nodedb
    rules:
      - alert: NodedbMetricsMissing
        expr: up{job="nodedb"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus gets no metrics from {{ $labels.instance }}"
      - alert: NodedbNodeNotReady
        # These reasons are deliberate: not a member (1), drained (3) and witness (12).
        # A removed node (10) has its own alert.
        expr: nodedb_not_ready_reason > 1 != 3 != 10 != 12
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot serve clients; see nodedb.status() on that node"
      - alert: NodedbCommitsSlow
        expr: histogram_quantile(0.5, rate(nodedb_commit_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "half of the commits on {{ $labels.instance }} take over a second; see nodedb.slow_commits"
      - alert: NodedbNodeStopped
        expr: nodedb_member_state >= 3 <= 4 unless on (instance) nodedb_not_ready_reason == 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped applying the log; see nodedb.status() on that node"
      - alert: NodedbNodeRemoved
        expr: nodedb_not_ready_reason == 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was removed from its cluster, but is still running: stop the server"
      - alert: NodedbNodeWaitsToStart
        expr: nodedb_member_state == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is waiting to start, for example for a port, a host name or a disk; see nodedb.status() on that node"
      - alert: NodedbNoLeader
        expr: nodedb_group_has_leader == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader for group {{ $labels.group_id }}, so writes fail on that node"
      - alert: NodedbGroupUnavailable
        expr: nodedb_unavailable_groups > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of {{ $value }} data groups; nodedb.status() names them"
      # Longer than nodedb.replace_after, so that it fires only if the cluster does not heal quickly.
      - alert: NodedbGroupUnderReplicated
        expr: nodedb_groups_under_replicated > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches too few replicas of {{ $value }} data groups; nodedb.status() names them"
      - alert: NodedbTransactionHalfApplied
        expr: nodedb_half_applied_groups > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "a data group has not applied its part of a committed transaction; nodedb.status() on {{ $labels.instance }} names both"
      - alert: NodedbMoveStuck
        expr: nodedb_replica_moves_stuck > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a replica cannot move; nodedb.status() on {{ $labels.instance }} gives the cause"
      - alert: NodedbGroupNeedsALook
        expr: nodedb_group_ok == 0 and on (instance) nodedb_member_state == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "group {{ $labels.group_id }} is frozen on {{ $labels.instance }}, or has raised an alarm"
      - alert: NodedbMemberAway
        expr: nodedb_member_connected == 0 and nodedb_member_drained == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.name }}"
      - alert: NodedbMemberFlaps
        expr: nodedb_member_flapping == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the connection between {{ $labels.instance }} and {{ $labels.name }} keeps breaking"
      - alert: NodedbNoNodeMayStop
        expr: max by (instance) (nodedb_member_may_stop * nodedb_member_connected) == 0 and on (instance) count by (instance) (nodedb_member_may_stop) > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that one more failure would stop writes"
      - alert: NodedbLagGrows
        expr: nodedb_group_lag > 10000 and deriv(nodedb_group_lag[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} applies changes more slowly than the other nodes write them"
      - alert: NodedbClocksDiffer
        expr: abs(nodedb_member_clock_difference_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the clocks of {{ $labels.instance }} and {{ $labels.name }} differ, so now() differs between them"
      - alert: NodedbLogDiskFills
        expr: nodedb_log_disk_free_bytes < 0.1 * nodedb_log_disk_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the log disk of {{ $labels.instance }} is filling up"
      - alert: NodedbSlotKeepsWal
        expr: nodedb_slot_wal_bytes > 0.5 * nodedb_slot_keep_bytes and nodedb_slot_keep_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a consumer of {{ $labels.instance }} is far behind, and will lose its replication slot"
      - alert: NodedbCertificateEnds
        expr: nodedb_certificate_end_seconds > 0 and nodedb_certificate_end_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires within 30 days"
      - alert: NodedbAuthorityEnds
        expr: nodedb_certificate_authority_end_seconds > 0 and nodedb_certificate_authority_end_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate authority of {{ $labels.instance }} expires within 30 days"
      - alert: NodedbLogDamaged
        expr: increase(nodedb_log_damages_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "the log disk of {{ $labels.instance }} returns corrupted data: replace the disk and the node"
      - alert: NodedbTablesDiffer
        expr: nodedb_differing_tables > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has rows that differ from another node; nodedb.status() names the table"
      - alert: NodedbIndexSetAside
        expr: nodedb_indexes_set_aside > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not rebuilt an index that failed; nodedb.status() names the index"
      - alert: NodedbCommitsThrottled
        expr: nodedb_throttled_by_node > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} throttles its commits, because node {{ $value }} and all other voters apply too slowly"
      - alert: NodedbCopyStopped
        expr: nodedb_copy_stopped == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has stopped trying to get a copy; see nodedb.status() on that node"
      - alert: NodedbBackupOld
        expr: nodedb_backup_age_seconds > 2 * nodedb_backup_interval_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has seen no backup of its cluster for {{ $value | humanizeDuration }}"
      - alert: NodedbBackupFailing
        expr: nodedb_backup_failing == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot take backups or archive its WAL; see nodedb.status() on that node"
      - alert: NodedbBackupNeeded
        expr: nodedb_backup_needed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has received a copy and needs a new full base backup"
      - alert: NodedbRowsRepaired
        expr: increase(nodedb_repaired_rows_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged rows: check its disk"
      - alert: NodedbWorkersMissing
        expr: nodedb_workers_missing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks background workers: increase max_worker_processes"
